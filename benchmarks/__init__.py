"""Benchmarks. Run one with `python -m benchmarks.GROUP.NAME`. `make bench` runs the main ones."""
