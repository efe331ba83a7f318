"""Feature levels: what a release understands of commands, messages and snapshots.

A cluster runs at the lowest level among its members, and uses nothing that needs a higher one.
Commands and messages declare theirs as `feature_level` (docs/guides/upgrades.md).
"""

FIRST = 1
"""Strings and counters in Redis, and a fixed list of nodes."""
COLLECTIONS = 2
"""Redis collections, transactions and scripts, paged snapshots, the address book and backups."""
ANNOUNCED = 3
"""Announced levels, checked batches, digests, pre-votes in Paxos and forced seals."""
QUOTAS = 4
"""The Redis quota, and settings that belong to the cluster."""

USES_LEVEL = "uses_feature_level"
"""A node observes this, with a level, before it stores or sends what an earlier level would
misread. A real cluster then shuts the earlier releases out.
"""

LATEST = QUOTAS
"""The level of this release."""
SNAPSHOTS = COLLECTIONS
"""The level of the newest snapshot format that is written before its level has been used."""
