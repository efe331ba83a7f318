"""Feature levels: what a release understands of commands, messages and snapshots.

A cluster runs at the lowest level among its members, and uses nothing that needs a higher one.
Commands and messages declare theirs as `feature_level` (docs/upgrades.md).
"""

FIRST = 1
"""Strings and counters in Redis, and a fixed list of nodes."""
COLLECTIONS = 2
"""Redis collections, transactions and scripts, paged snapshots, the address book and backups."""
ANNOUNCED = 3
"""Nodes announce their level."""

LATEST = ANNOUNCED
"""The level of this release."""
SNAPSHOTS = COLLECTIONS
"""The level of the newest snapshot format."""
