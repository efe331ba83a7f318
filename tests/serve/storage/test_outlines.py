"""A store rebuilds all but the damaged commands from its outlines, or refuses to open."""

import errno
import os
import shutil
import tarfile
from contextlib import closing, suppress
from pathlib import Path

import pytest

from concur.effects import Change, Persist
from concur.logs import LogDelta
from concur.machines import machine
from concur.messages import Command
from concur.protocols.raft.configuration import Configuration
from concur.protocols.raft.messages import Entry
from concur.protocols.raft.replica import Replica
from concur.serve.storage import outlines
from concur.serve.storage.copies import doubled, has_damaged_copy
from concur.serve.storage.disk import Damaged, Disk
from concur.serve.storage.identity import Identity
from concur.serve.storage.sectors import BLANK
from concur.serve.storage.store import Store
from tests.scale import scaled
from tests.serve.storage.damage import overwrite

ENTRIES = [Entry(n, (Command("c", n, bytes([64 + n]) * 700),)) for n in range(1, 21)]
ENTRIES[9] = Entry(10, (), Configuration(("r1", "r4")))


def opened(directory, **how):
    identity = Identity("c", "r1", "raft", "kv")
    return closing(Store.open(directory, identity, {"r1": Replica}, machine("kv"), **how))


def write(directory, postpone=lambda work: work(), **how):
    with opened(directory, initialise=True, **how) as store:
        store.journal.postpone = postpone
        for at, entry in enumerate(ENTRIES):
            fields = {"term": at + 1, "voted_for": f"r{at}", "log": LogDelta(None, at, (entry,))}
            store.append("r1", Persist(tuple(Change("", *each) for each in fields.items())))
            store.sync()
    return max(directory.glob("journal-*"))


def lost(directory, count=20):
    """Return the indices of the placeholders, after checking that all else is as written."""
    with opened(directory, repair=True) as store:
        image = store.images["r1"]
    assert (image["", "term"], image["", "voted_for"]) == (count, f"r{count - 1}")
    for found, entry in zip(image["", "log"], ENTRIES[:count], strict=True):
        assert found in (entry, Replica.outline(entry))
    return [at for at, entry in image["", "log"].items() if Replica.is_damaged(entry)]


def drop_frames(directory, count):
    """Lose the end mark, as a kill does, and then the latest outlines, as a power loss may."""
    (path,) = directory.glob("outline-*")
    path.write_bytes(path.read_bytes().rsplit(b"\xc1ol1", count)[0])


@pytest.mark.parametrize("layout", ["records", "checkpoint", "rotating"])
@pytest.mark.parametrize(("size", "lost_max"), [(512, 2), (4096, 7)])
def test_damage_anywhere_costs_only_the_commands_in_it(tmp_path, layout, size, lost_max):
    write(tmp_path / "a", segment_bytes_max=16_000 if layout == "rotating" else 1 << 26)
    if layout == "checkpoint":
        assert not lost(tmp_path / "a")
    for journal in (tmp_path / "a").glob("journal-*"):
        for at in range(0, journal.read_bytes().index(BLANK) + size, size * scaled(5, 1)):
            copy = shutil.copytree(tmp_path / "a", tmp_path / "b")
            overwrite(copy / journal.name, at, bytes(size))
            assert len(lost(copy)) <= lost_max
            shutil.rmtree(copy)


@pytest.mark.parametrize("postponed_bytes_max", [0, 1000, 1 << 20])
@pytest.mark.parametrize("segment_bytes_max", [16_000, 1 << 26])
def test_postponing_changes_no_outline(
    tmp_path, monkeypatch, postponed_bytes_max, segment_bytes_max
):
    def written(name, **how):
        write(tmp_path / name, segment_bytes_max=segment_bytes_max, wall_s=lambda: 7, **how)
        return [path.read_bytes() for path in sorted((tmp_path / name).glob("outline-*"))]

    expected, late = written("at once"), []
    monkeypatch.setattr(outlines, "POSTPONED_BYTES_MAX", postponed_bytes_max)
    assert written("late", postpone=late.append) == expected
    assert len(late) == len(ENTRIES)
    for work in late:
        work()  # the store is closed by now


@pytest.mark.parametrize("sector", [BLANK, bytes(512)], ids=["blank", "zeroed"])
@pytest.mark.parametrize("has_outline", [True, False])
def test_only_a_blank_last_record_without_an_outline_is_torn(tmp_path, sector, has_outline):
    journal = write(tmp_path)
    overwrite(journal, journal.read_bytes().index(BLANK) - 512, sector)
    drop_frames(tmp_path, 1 if has_outline else 2)
    if has_outline:
        assert lost(tmp_path) == [20]
    elif sector == BLANK:
        assert not lost(tmp_path, 19)
    else:
        with pytest.raises(Damaged):
            lost(tmp_path)


def test_damage_to_unused_space_costs_nothing(tmp_path):
    overwrite(write(tmp_path), 500_000, b"?" * 4096)
    drop_frames(tmp_path, 1)
    assert not lost(tmp_path)


@pytest.mark.parametrize(("back", "data"), [(2048, BLANK * 2), (0, b"?")], ids=["gap", "end"])
def test_a_journal_whose_end_is_unknown_is_refused(tmp_path, back, data):
    journal = write(tmp_path)
    overwrite(journal, journal.read_bytes().index(BLANK) - back, data)
    drop_frames(tmp_path, 3)
    with pytest.raises(Damaged):
        lost(tmp_path)


def test_the_outlines_of_another_incarnation_are_not_used(tmp_path):
    write(tmp_path / "a", wall_s=lambda: 1)
    overwrite(write(tmp_path / "b", wall_s=lambda: 2), 600, b"?")
    shutil.copy(max((tmp_path / "a").glob("outline-*")), tmp_path / "b")
    with pytest.raises(Damaged):
        lost(tmp_path / "b")


@pytest.mark.parametrize("block", [0, 1])
def test_each_file_may_lose_a_block(tmp_path, block):
    overwrite(write(tmp_path), 600, b"?")
    overwrite(max(tmp_path.glob("outline-*")), 600, b"?")
    path = tmp_path / "identity.json"
    overwrite(path, 4096 * block, bytes(min(4096, path.stat().st_size - 4096 * block)))
    assert lost(tmp_path) == [1]


def test_an_unreadable_block_is_damage_like_any_other(tmp_path, monkeypatch):
    inode, pread = write(tmp_path).stat().st_ino, os.pread

    def fail(*_):
        raise OSError(errno.EIO, "unreadable")

    def read(file, size, at):
        return fail() if (os.fstat(file).st_ino, at) == (inode, 4096) else pread(file, size, at)

    monkeypatch.setattr(Disk, "pieces", fail)
    monkeypatch.setattr(os, "pread", read)
    assert lost(tmp_path) == [4, 5, 6, 7, 8]


class Counting(Disk):
    """Counts its syncs, and stops the process at the one numbered `last`."""

    syncs, last = 0, -1

    def sync(self, *_):
        self.syncs += 1
        if self.syncs == self.last:
            raise KeyboardInterrupt

    sync_names = sync


def test_a_crash_at_any_sync_of_a_repairing_start_loses_nothing_more(tmp_path):
    overwrite(write(tmp_path / "a"), 600, b"?")
    for last in range(1, 12):
        disk = Counting(shutil.copytree(tmp_path / "a", tmp_path / str(last)))
        disk.last = last
        with suppress(KeyboardInterrupt):
            lost(disk)
        assert lost(disk.directory) == [1]
    assert disk.syncs < last


def test_a_write_takes_one_sync(tmp_path):
    with opened(disk := Counting(tmp_path), initialise=True) as store:
        before = disk.syncs
        store.append("r1", Persist((Change("", "log", LogDelta(None, 0, tuple(ENTRIES))),)))
        store.sync()
        assert disk.syncs == before + 1


def test_stored_outlines_and_placeholders_of_version_1_are_read(tmp_path):
    with tarfile.open(Path(__file__).parents[2] / "compat/data/outlines-1.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    journal = max(tmp_path.glob("journal-*"))
    overwrite(journal, journal.read_bytes().rindex(b"TTTT"), b"?")
    assert lost(tmp_path) == [1, 20]


def test_a_long_file_of_an_earlier_release_has_no_damaged_copy():
    text = b'{"runs":[%b0]}' % (b"0," * 5000)
    assert not has_damaged_copy(text + b"\n")
    assert has_damaged_copy(doubled(text).replace(b"copy", b"cop?"))


def test_the_scrub_gets_every_file_that_a_restart_needs(tmp_path):
    write(tmp_path)
    with opened(tmp_path, segment_bytes_max=1 << 16) as store:
        assert any(store.journal.segments == 2 for _ in store.rewrite_journal())
        assert {*store.journal.written_files()} == {path.name for path in tmp_path.glob("*-0000*")}
