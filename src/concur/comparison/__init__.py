"""Compare protocols under the same network, load and faults. The entry point is `compare`."""
