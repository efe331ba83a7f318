"""Benchmarks of a real cluster and of its components. `harness/` starts and drives the servers."""
