"""Checksums that tie rows to each other where the feed and the hash trees do not (see `audit.py`).

SQLite and LMDB have no checksums of their own. A large value lies on several pages, and the
replication state on another page than the data that it describes, so a copy may have each from a
different moment. Each such row therefore gets a *seal*: a row `~KEY` with the CRC-32 of the value.
The state's seal also has the feed's head. Rows that release 0.2 wrote have no seal.
"""

from zlib import crc32

from concur.parts.engine import Table

SEALED_ENGINES = ("sqlite", "lmdb")
SEAL, STATE = b"~", b"mstate"
UNSEALED_BYTES_MAX = 990
"""Both engines keep a key and a value of this size together on one page."""


def checksum(value: bytes) -> bytes:
    return crc32(value).to_bytes(4)


class Sealing:
    """A `Table` that seals the large rows that it writes. Call `seal_state` if `has_new_state`."""

    __slots__ = ("_table", "get", "has_new_state", "scan")

    def __init__(self, table: Table) -> None:
        self._table, self.get, self.scan = table, table.get, table.scan
        self.has_new_state = False

    def put(self, key: bytes, value: bytes) -> None:
        self._table.put(key, value)
        if key == STATE:
            self.has_new_state = True
        elif len(key) + len(value) > UNSEALED_BYTES_MAX:
            self._table.put(SEAL + key, checksum(value))

    def delete(self, key: bytes) -> None:
        self._table.delete(key)
        if self.get(SEAL + key) is not None:
            self._table.delete(SEAL + key)

    def seal_state(self, head: int) -> None:
        self._table.put(SEAL + STATE, checksum(self.get(STATE) or b"") + head.to_bytes(8))
