"""Benchmarks of the history checkers and of the model checker."""
