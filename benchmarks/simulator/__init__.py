"""Benchmarks of the simulator, and of protocols in the simulator."""
