"""A file system whose metadata is hashed over several Raft groups

One metadata server limits the size of a file system, and ranges of paths put a busy directory on
one shard. Tectonic splits the metadata into three layers, and hashes each separately: names by
directory, files by file id, and blocks by block id. No transaction spans two shards, so a client
that dies halfway leaves garbage, which collectors remove. Until then it may block a name.

Here each shard is a simulated Raft group. An operation takes the file's write token, prepares the
other layers, and commits with one compare-and-set of the file's record. A name counts only if the
record has committed its token. A collector revokes a token before it removes what was prepared.

Claim: if the client crashes or stalls before any step of a create or a move, while the group of
that step loses its leader, no acknowledged file is lost or has two names, and no garbage remains.

Source: Pan et al., "Facebook's Tectonic Filesystem: Efficiency from Exascale", FAST 2021.

Left out: directory ids and moves of directories, appends, the replication and repair of chunks,
caches and tenants. The commit in the file's record is this example's; Tectonic's moves between
directories are not atomic.
"""

import argparse
import hashlib
import itertools
import random
import sys
from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

import concur
from concur.machines.kv import Cas, Get, Put, Scan

GROUPS = 4
BLOCK_BYTES = 64
PAGE = 100
SWEEPS = "stall during one sweep", "stall during all sweeps", "stall during a slow sweep"
FAULTS = "crash", *SWEEPS, "stall while a rival runs"


class Conflict(Exception):
    """The name is taken or missing, or the write token was revoked. No file has changed."""


class Crash(Exception):
    """The client has died."""


class ClaimFailed(Exception):
    """The example's own check has failed."""


class File(NamedTuple):
    blocks: int
    committed: int | None  # the token of the file's one valid name
    writer: int | None  # the token of the operation in progress


def encode(record: object) -> bytes | None:
    return None if record is None else msgspec.json.encode(record)


def by_hash(shard_key: str) -> int:
    return hashlib.sha256(shard_key.encode()).digest()[0] % GROUPS


def by_range(shard_key: str) -> int:
    return bisect(["/g", "/n", "/t"], shard_key)


class FileSystem:
    """The client library and the collectors. Keys have the form `layer:shard key:rest`."""

    def __init__(self, seed: int, place: Callable[[str], int] = by_hash) -> None:
        seeds = random.Random(seed).sample(range(10**9), GROUPS)
        self.groups = [concur.Simulation("raft", clients=1, seed=each) for each in seeds]
        self.chunks: dict[str, bytes] = {}  # the storage nodes
        self.place, self.tokens, self.load = place, itertools.count(1), Counter[int]()
        self.before_step: Callable[[concur.Simulation], None] = lambda group: None
        self.delayed: list[Put | Cas] | None = None  # the fault: writes are held back here

    def call(self, command: Get | Put | Cas) -> Any:
        if self.delayed is not None and not isinstance(command, Get):
            return self.delayed.append(command)
        number = self.place(command.key.split(":")[1])
        self.before_step(self.groups[number])
        self.load[number] += 1
        return self.groups[number].propose(command)

    def scan(self, layer: str) -> Iterator[tuple[str, bytes]]:
        for group in self.groups:
            start = layer
            while page := [p for p in group.propose(Scan(start, PAGE)) if p[0].startswith(layer)]:
                yield from page
                start = page[-1][0] + "\0"

    def name(self, path: str) -> str:
        return "name:{}:/{}".format(*path.rsplit("/", 1))

    def file(self, id: str) -> File | None:
        return msgspec.json.decode(self.call(Get(f"file:{id}")) or b"null", type=File | None)

    def swap(self, id: str, old: File | None, new: File | None) -> None:
        if not self.call(Cas(f"file:{id}", encode(old), encode(new))):
            raise Conflict(f"file {id} was changed by another client")

    def lookup(self, path: str) -> tuple[str, File]:
        if link := self.call(Get(self.name(path))):
            id, token = msgspec.json.decode(link)
            if (file := self.file(id)) and file.committed == token:
                return id, file
        raise Conflict(f"{path} does not exist")

    def link_and_commit(self, path: str, id: str, file: File) -> None:
        if not self.call(Cas(self.name(path), None, encode((id, file.writer)))):
            raise Conflict(f"{path} exists")
        self.swap(id, file, File(file.blocks, committed=file.writer, writer=None))

    def create(self, path: str, data: bytes) -> None:
        token, starts = next(self.tokens), range(0, len(data), BLOCK_BYTES)
        # The id begins with the path, so that ranges keep a directory's metadata together.
        id, file = f"{path}#{token}", File(len(starts), committed=None, writer=token)
        self.swap(id, None, file)  # first, so a name or block without a file is garbage for good
        for number, start in enumerate(starts):
            chunk = f"{id}+{number}"
            self.call(Put(f"block:{chunk}", chunk))
            self.chunks[chunk] = data[start : start + BLOCK_BYTES]
        self.link_and_commit(path, id, file)

    def move(self, source: str, target: str) -> None:
        id, old = self.lookup(source)
        file = File(old.blocks, old.committed, writer=next(self.tokens))
        self.swap(id, old, file)  # this revokes the token of any earlier writer
        self.link_and_commit(target, id, file)
        self.call(Cas(self.name(source), encode((id, old.committed)), None))

    def delete(self, path: str) -> None:
        self.swap(*self.lookup(path), None)

    def read(self, path: str) -> bytes:
        id, file = self.lookup(path)
        chunks = [self.call(Get(f"block:{id}+{number}")) for number in range(file.blocks)]
        if not all(chunk in self.chunks for chunk in chunks):
            raise Conflict(f"{path} has lost a block")
        return b"".join(self.chunks[chunk] for chunk in chunks)

    def sweep_files(self) -> None:
        """Revoke all tokens. A grace period would spare live writers, but safety needs none."""
        for key, value in self.scan("file:"):
            if (file := msgspec.json.decode(value, type=File)).writer:
                idle = File(file.blocks, file.committed, None) if file.committed else None
                self.call(Cas(key, value, encode(idle)))

    def sweep_names(self) -> None:
        for key, link in self.scan("name:"):
            id, token = msgspec.json.decode(link)
            if not (file := self.file(id)) or token not in (file.committed, file.writer):
                self.call(Cas(key, link, None))

    def sweep_all(self) -> None:
        self.sweep_files()
        self.sweep_names()
        for key, _ in self.scan("block:"):
            if not self.file(key.removeprefix("block:").rpartition("+")[0]):
                self.chunks.pop(self.call(Get(key)), None)
                self.call(Put(key, None))


def trial(fs: FileSystem, operation: str, step: int, fault: str, data: bytes) -> str | None:
    """Interrupt `operation` before `step`, and return its outcome; None if it has no such step."""
    source, target, other = paths = [f"/{top}{data[:3].hex()}/part" for top in ("a", "m", "z")]
    acknowledged: list[dict[str, bytes]] = []  # the files that each successful client expects
    steps, calm, outcome = itertools.count(1), fs.before_step, "acknowledged"
    late, reused = list[Put | Cas](), dict[str, bytes]()

    def reuse_source() -> None:
        with suppress(Conflict):
            fs.create(source, b"new")
            reused[source] = b"new"

    def interrupt(group: concur.Simulation) -> None:
        if next(steps) != step:
            return
        group.propose(Get("leader?"))  # waits until the group has one
        group.live.crash(leader := group.live.leader)
        group.live.restart(leader)
        if fault == "crash":
            raise Crash
        if fault == "stall while a rival runs":
            with suppress(Conflict):
                fs.move(source, other) if operation == "move" else fs.create(target, b"rival")
                acknowledged.append({other: data} if operation == "move" else {target: b"rival"})
        else:
            fs.delayed = late if fault == "stall during a slow sweep" else None
            fs.sweep_names() if fault == "stall during one sweep" else fs.sweep_all()
            fs.delayed = None
            reuse_source()

    if before := {source: data} if operation == "move" else {}:
        fs.create(source, data)
    fs.before_step = interrupt
    try:
        fs.move(source, target) if operation == "move" else fs.create(target, data)
        acknowledged.append({target: data})
    except Conflict:
        outcome = "refused"
    except Crash:
        outcome = "unknown"
    fs.before_step = calm
    reuse_source()
    for command in late:
        fs.call(command)

    where = f"{operation}, {fault} before step {step}"
    if len(acknowledged) > 1:
        raise ClaimFailed(f"{where}: both clients were acknowledged")
    allowed = acknowledged or ([before, {target: data}] if outcome == "unknown" else [before])
    for collected in (False, True):
        if collected:
            fs.sweep_all()
        found = {}
        for path in paths:
            with suppress(Conflict):
                found[path] = fs.read(path)
        if found not in [files | reused for files in allowed]:
            raise ClaimFailed(f"{where}: {outcome}, but the file is at {list(found) or 'no path'}")
    for path in found:
        fs.delete(path)
    fs.sweep_all()
    if fs.chunks or list(fs.scan("")):
        raise ClaimFailed(f"{where}: garbage remains")
    return outcome if next(steps) > step else None


def busiest_share(seed: int, place: Callable[[str], int]) -> float:
    """Return the busiest group's share of the requests of a job that fills one directory."""
    fs = FileSystem(seed, place)
    for number in range(20):
        fs.create(f"/logs/part-{number}", bytes(4 * BLOCK_BYTES))
    return max(fs.load.values()) / fs.load.total()


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=0, help="the seed of the run (default: 0)")
    seed = parser.parse_args(argv).seed
    fs, rng = FileSystem(seed), random.Random(seed)
    rows = [f"{'operation':11}{'fault':27}steps  acknowledged  refused  unknown"]
    for operation, fault in itertools.product(("create", "move"), FAULTS):
        seen = Counter[str]()
        try:
            while outcome := trial(fs, operation, seen.total() + 1, fault, rng.randbytes(100)):
                seen[outcome] += 1
        except ClaimFailed as error:
            print(f"FAILED: {error}")
            return 1
        counts = f"{seen.total():5}{seen['acknowledged']:14}{seen['refused']:9}{seen['unknown']:9}"
        rows.append(f"{operation:11}{fault:27}{counts}")
    print("No acknowledged file was lost or had two names, and no garbage remains.")
    print(
        f"A job that fills one directory sends the busiest of {GROUPS} groups "
        f"{busiest_share(seed, by_hash):.0%} of its requests\nwith hashing, and "
        f"{busiest_share(seed, by_range):.0%} with ranges.\n"
    )
    print("\n".join(rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
