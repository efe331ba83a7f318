"""Support for large state spaces: parallel search, fingerprints and a frontier on disk."""
