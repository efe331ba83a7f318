"""Benchmarks. Run one with `python -m benchmarks.GROUP.NAME`, or all with `make bench`."""
