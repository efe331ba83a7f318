"""The commands that start, inspect, load and administer a real cluster."""
