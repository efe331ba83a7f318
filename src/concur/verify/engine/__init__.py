"""`System`, a model of communicating actors, with packed states and memoised transitions."""
