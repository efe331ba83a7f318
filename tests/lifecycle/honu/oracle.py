"""What each site must show, judged only by what the application has written and read.

Every value is unique, and every increment is a digit of its own, so a read names the writes that it
shows. A write's *past* is what its disk had shown of the key before. A `Disk` remembers all that it
has shown, and an image takes that memory along. The oracle reads no vector, feed or tree.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from concur.crdts import Counter
from tests.lifecycle.oracle import Violation

LATEST = ("a/1", "a/2", "a/3", "b/1", "b/2")
SIBLINGS = ("a/s/1", "b/s/1")
COUNTERS = ("a/s/n", "b/s/n")
SIBLING_PREFIXES = ("a/s/", "b/s/")
BASE = 4
"""Increment n adds BASE**n, so a digit above 1 shows that it was counted twice."""
INCREMENTS_MAX = 31


@dataclass(eq=False)
class Write:
    """An acknowledged put, delete (`value` is None) or increment (`value` is its amount)."""

    number: int
    key: str
    value: bytes | int | None
    past: frozenset = frozenset()
    counter: int = 0
    ticket: object = None
    author: str = ""
    batch: tuple = ()
    """The writes of its atomic batch."""

    def __hash__(self):
        return self.number

    def __repr__(self):
        return f"{'delete' if self.value is None else 'write'} {self.number} of {self.key}"


@dataclass(eq=False)
class Disk:
    """One history of a directory. A restore or a copy begins another."""

    name: str
    prefixes: tuple[str, ...] = ("",)
    shown: dict = field(default_factory=dict)
    """The writes that each key showed at the last read."""
    seen: set = field(default_factory=set)
    """The writes that it has shown, with their pasts."""
    replicas: set = field(default_factory=set)
    addresses: set = field(default_factory=set)

    def copy(self, name):
        return Disk(name, self.prefixes, dict(self.shown), set(self.seen))

    def holds(self, key):
        return key.startswith(self.prefixes)

    @property
    def current(self):
        return set().union(*self.shown.values())


def _is_orphan(db, write):
    """Return whether a batch's author was removed, so that a partial site may pass on its part."""
    peers = db.status().peers if write.batch else ()
    return any(peer.replica == write.author and peer.state == "removed" for peer in peers)


class Oracle:
    """The writes of one cluster. Those of another are foreign to it."""

    def __init__(self):
        self.writes = []
        self.keys = dict.fromkeys((*LATEST, *SIBLINGS, *COUNTERS))
        self._by_version = {}
        self._deletes = defaultdict(list)
        self.increments = defaultdict(list)

    def record(self, disk, db, values, ticket, atomic=False):
        """Note that `db` has acknowledged `values`. `observe` must have run just before that."""
        made = []
        for key, value in values.items():
            write = Write(len(self.writes), key, value, ticket=ticket, author=db.replica)
            self.writes.append(write)
            self.keys[key] = None
            made.append(write)
            if key in COUNTERS:
                self.increments[key].append(write)
                continue
            held = db.siblings(key)
            if [None if each.version.tombstone else each.value for each in held] != [value]:
                raise Violation("lost write", f"{disk.name} does not show its own {write}")
            version = held[0].version
            if other := self._by_version.get((key, version.id)):
                raise Violation("reused version", f"{write} and {other} are both {version.id}")
            self._by_version[key, version.id] = write
            write.counter = version.counter
            write.past = frozenset(each for each in disk.seen if each.key == key)
            if value is None:
                self._deletes[key].append(write)
        for write in made if atomic else ():
            write.batch = tuple(made)
        self.observe(disk, db)
        self.require(disk, made, "lost write", "after acknowledging it")
        return made

    def observe(self, disk, db):
        """Read every key, and check that nothing is foreign, has returned or is half a batch."""
        disk.replicas.add(db.replica)
        arrived = []
        for key in self.keys:
            before, now = disk.shown.get(key, frozenset()), frozenset(self._read(disk, db, key))
            if now == before:
                continue
            if not disk.holds(key):
                raise Violation("mixed", f"{disk.name} shows {key}, outside its prefixes")
            if key in COUNTERS and before - now:
                raise Violation("lost write", f"{disk.name} has dropped {set(before - now)}")
            for write in now - before:
                if write in disk.seen and write.value is not None:
                    raise Violation("revival", f"{disk.name} shows {write}, which it saw replaced")
                arrived.append(write)
            disk.shown[key] = now
            disk.seen.update(now, *[write.past for write in now])
        for write in arrived:
            if all(disk.holds(each.key) for each in write.batch) and not _is_orphan(db, write):
                self.require(disk, write.batch, "partial batch", f"but shows {write}")

    def _read(self, disk, db, key):
        if key in COUNTERS:
            total = db.get_crdt(key, Counter()).value
            found = [each for each in self.increments[key] if total // each.value % BASE]
            if sum(each.value for each in found) != total:
                raise Violation("wrong count", f"{disk.name} has {key} = {total:#x}")
            return found
        found = []
        for each in db.siblings(key):
            write = self._by_version.get((key, each.version.id))
            if write is None or write.value != (None if each.version.tombstone else each.value):
                raise Violation("mixed", f"{disk.name} shows {key} = {each.value!r:.30}")
            found.append(write)
        return found

    def reflects(self, disk, write):
        """Return whether `disk` shows `write`, or something that may replace it."""
        shown = disk.shown.get(write.key, frozenset())
        if write in shown or write.key in COUNTERS:
            return write in shown
        if any(each.value is not None for each in shown & write.past):
            return False
        if write.value is None:
            return True  # its tombstone may have been collected
        rivals = (*shown, *self._deletes[write.key])
        if write.key in SIBLINGS:
            return any(write in each.past for each in rivals)
        return any(each.counter >= write.counter and each not in write.past for each in rivals)

    def missing(self, disk, writes):
        """Return those of `writes` that `disk` should hold and does not reflect."""
        found = [w for w in writes if disk.holds(w.key) and not self.reflects(disk, w)]
        return sorted(found, key=hash)

    def require(self, disk, writes, kind, when):
        for write in self.missing(disk, writes):
            shown = sorted(disk.shown.get(write.key, ()), key=hash)
            kind = "revival" if kind == "lost write" and write.value is None else kind
            raise Violation(kind, f"{disk.name} lacks {write} {when}; the key has {shown}")

    def difference(self, disks):
        """Describe a key in whose values two of `disks` differ, or return ""."""
        for key in self.keys:
            values = {
                disk.name: sorted(w.number for w in disk.shown.get(key, ()) if w.value is not None)
                for disk in disks
                if disk.holds(key)
            }
            if len(set(map(tuple, values.values()))) > 1:
                return f"{key} shows the writes {values}"
        return ""

    def check_survival(self, disks):
        """Require every write that one of `disks` has ever shown. Return how many that excuses."""
        required = set().union(*[disk.seen for disk in disks])
        for disk in disks:
            self.require(disk, required, "lost write", "in the end")
        return len(self.writes) - len(required)
