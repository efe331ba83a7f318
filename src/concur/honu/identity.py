"""Which writer and which member an opened store is.

Nothing in a directory can prove that the directory is the latest of its kind, because a backup or a
copy has the same contents. The proof is therefore a *token* in the machine's volatile memory. A
clean close leaves one, which names the writer, how far it has written and published, and the
directory. `open` continues that writer only if it can consume that token, which succeeds once.
After a restore, a copy, a crash or a reboot there is none, and the store goes on as a new writer.
Losing a token is always safe, and costs one more entry in the version vectors.

The row `p` records where the store was, so that a copy can become a member of its own. The row
`gfiles` identifies the files that it was last opened in.
"""

import os
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from concur.honu.positions import Positions
from concur.messages import decode, digest, encode
from concur.protocols.honu.records import Records

TOKENS_MAX = 4096
"""Tokens of one user. Those of deleted directories are never consumed, so the oldest go."""


class Place(NamedTuple):
    """Where a store is. Both fields survive some moves, and neither survives most copies."""

    inode: int
    path: bytes


class Host:
    """What identity takes from the machine. A simulation replaces `host`.

    Tokens are empty POSIX shared-memory objects. This does not use the server's `env`, because a
    database that does not replicate must not import asyncio.
    """

    def __init__(self) -> None:
        self._left = 0

    def random_hex(self, size: int) -> str:
        """Return `size` random bytes in hexadecimal."""
        return os.urandom(size).hex()

    def wall_ns(self) -> int:
        """Return the Unix time."""
        return time.time_ns()

    def place(self, path: Path) -> Place:
        """Return the place of the directory `path`."""
        return Place(path.stat().st_ino, os.fsencode(f"{socket.gethostname()}:{path.resolve()}"))

    def leave(self, name: str) -> None:
        """Create the token `name`, if the system has shared memory."""
        with suppress(ImportError, OSError):
            import _posixshmem  # type: ignore[import-not-found]

            os.close(_posixshmem.shm_open(f"/honu-{name}", os.O_CREAT | os.O_RDWR, 0o600))
            self._left += 1
            if self._left % 256 == 1:
                self._trim()

    def consume(self, name: str) -> bool:
        """Remove the token `name` atomically, and return whether it existed."""
        with suppress(ImportError, OSError):
            import _posixshmem

            _posixshmem.shm_unlink(f"/honu-{name}")
            return True
        return False

    def _trim(self) -> None:
        found = list(Path("/dev/shm").glob("honu-" + "[0-9a-f]" * 24))  # only Linux lists them
        if len(found) > TOKENS_MAX:
            stats = [(path.lstat(), path) for path in found]
            own = sorted(
                (stat.st_mtime, path) for stat, path in stats if stat.st_uid == os.getuid()
            )
            for _, path in own[: -TOKENS_MAX // 2]:
                path.unlink(missing_ok=True)


host = Host()


def new_replica() -> str:
    """Return the id of a new member."""
    return host.random_hex(8)


def _token(records: Records, place: Place) -> str:
    # A restored store that has told its peers less would take their knowledge for a rollback.
    told = [records.issued(replica) for replica, _ in records.state.members]
    proof = records.settings.writer, records.head, records.cursors.published, told, place.inode
    return digest(encode(proof)).hex()[:24]


def resume_writer(records: Records, place: Place, files: bytes, is_new: bool) -> None:
    """Continue the store's writer if its token is there, and otherwise begin a new one."""
    if not is_new and not host.consume(_token(records, place)):
        # The time only sorts a member's writers by age. The random part makes the epoch unique.
        records.begin_writer(f"{host.wall_ns() // 10**9 % 2**32:08x}{host.random_hex(6)}")
        Positions(records).jump()
    if records.table.get(b"gfiles") != files:
        records.table.put(b"gfiles", files)
    if records.table.get(b"p") is None:
        records.table.put(b"p", encode(_last_place(records, place)))


def _last_place(records: Records, place: Place) -> Place:
    if (row := records.table.get(b"p")) is not None:
        found: Place = decode(row, Place)
        return found
    inode = records.table.get(b"o")  # where a store of format 1 last listened
    return place if inode is None or int(inode) == place.inode else Place(int(inode), b"")


def suspend_writer(records: Records, place: Place) -> None:
    """Leave the token with which the next `open` continues the writer. No write may follow."""
    host.leave(_token(records, place))


def claim_place(records: Records, place: Place, has_moved: bool) -> None:
    """Make a store that is renamed or about to replicate a new member, if it is a copy.

    A store that is in a new place, and is not known to have moved there, is taken for one.
    """
    before = _last_place(records, place)
    is_copy = before.inode != place.inode and before.path != place.path and not has_moved
    if is_copy and not records.is_removed():
        records.begin_member(new_replica())
    if before != place:
        records.table.put(b"p", encode(place))
