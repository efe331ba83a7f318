"""Measure the main tables of docs/benchmarks.md, and write them into the manual."""
