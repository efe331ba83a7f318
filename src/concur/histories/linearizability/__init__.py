"""The general linearizability search, which works for any sequential specification."""
