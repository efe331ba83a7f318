"""An error that no engine raises any longer."""


class SnapshotLost(Exception):
    """Unused."""
