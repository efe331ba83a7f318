"""Journals and their entries."""

from concur.effects import Change, Persist
from concur.logs import LogDelta
from concur.serve.storage.fields import Fields
from concur.serve.storage.journal import Journal
from concur.testing.disks import MemoryDisk
from concur.testing.storage import IDENTITY, KINDS, Entry


def journal(disk: MemoryDisk, size: int = 1 << 20) -> Journal:
    return Journal(disk, IDENTITY, Fields(KINDS), size)


def entry(index: int, size: int = 150) -> Persist:
    delta = LogDelta(None, index, (Entry(index, bytes(size)),))
    return Persist((Change("", "log", delta),))
