"""The node's operating-system process: event loop, signals, clock and resource limits."""
