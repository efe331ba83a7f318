"""The checks that `check_protocol` runs, grouped by method."""
