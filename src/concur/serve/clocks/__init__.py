"""Compare the nodes' clocks: `clock` for expiry, and `bounded_clock` for a protocol's safety."""
