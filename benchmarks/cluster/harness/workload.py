"""What is asked of every system: puts of one size over a fixed set of keys, or reads of them.

Each connection has keys of its own (connection i of n has keys i, i + n, ...), so that every answer
can be held against what that connection wrote: a read must return the last acknowledged value,
exactly. Values differ in every put.
"""

import random
from itertools import cycle

from concur.errors import ConcurError
from concur.serve.load.drive import RequestSource
from concur.serve.load.measurements import Latencies
from concur.serve.load.wire import Answer, ErrorReply, Wire

KEYS = 10_000
VALUE_BYTES = 128


class Wrong(ConcurError):
    """A server answered what cannot be."""


class Table:
    """What the servers must hold: the values that a read of each key may return."""

    def __init__(self, keys: int = KEYS, value_bytes: int = VALUE_BYTES) -> None:
        self.keys = [b"k%06d" % i for i in range(keys)]
        self.value_bytes = value_bytes
        self.values: list[bytes] = [b""] * keys
        self.doubtful: dict[int, set[bytes]] = {}
        """Keys of which nobody knows whether a put took effect, and what it would have put."""
        self.puts = 0
        self.refusals = 0

    def value(self) -> bytes:
        self.puts += 1
        return (b"%d" % self.puts).ljust(self.value_bytes, b"v")

    def check(self, number: int, got: Answer) -> None:
        """Raise Wrong unless the answer to a read is what it must be."""
        if got == self.values[number] or got in self.doubtful.get(number, ()):
            return
        raise Wrong(
            f"a read of {self.keys[number]!r} returned {got!r}, expected {self.values[number]!r}"
        )


class Asks(RequestSource):
    """Asks about the keys of one connection, in a random order that is drawn beforehand: the
    generator shares its cores with the servers."""

    endless = True

    def __init__(self, table: Table, answers: Latencies, index: int, count: int) -> None:
        self.table = table
        mine = range(index, len(table.keys), count)
        self.at = -1
        self.add = answers.add
        drawn = random.Random(f"{index} {table.puts}").sample(mine, len(mine))
        self.order = cycle(drawn) if self.endless else iter(drawn)

    def lost(self, why: str, now_ns: int) -> None:
        self.table.refusals += 1


class Puts(Asks):
    """Random keys, without end."""

    putting = b""

    def next_request(self, wire: Wire, now_ns: int) -> bytes | None:
        at = self.at = next(self.order, -1)
        if at < 0:
            return None
        self.putting = self.table.value()
        return wire.put(self.table.keys[at], self.putting)

    def on_reply(self, answer: Answer, started_ns: int, now_ns: int) -> None:
        if answer is True:
            self.add(started_ns, now_ns)
            self.table.values[self.at] = self.putting
        elif isinstance(answer, ErrorReply):
            self.lost(answer.text, now_ns)
        else:
            raise Wrong(f"a put was answered {answer!r}")

    def lost(self, why: str, now_ns: int) -> None:
        super().lost(why, now_ns)
        self.table.doubtful.setdefault(self.at, set()).add(self.putting)


class PutsOfAll(Puts):
    """Every key once: what there must be before reads, and what makes a znode."""

    endless = False


class Gets(Asks):
    """Linearizable reads of random keys, without end."""

    def next_request(self, wire: Wire, now_ns: int) -> bytes | None:
        at = self.at = next(self.order, -1)
        return None if at < 0 else wire.get(self.table.keys[at])

    def on_reply(self, answer: Answer, started_ns: int, now_ns: int) -> None:
        if isinstance(answer, ErrorReply):
            self.lost(answer.text, now_ns)
            return
        self.table.check(self.at, answer)
        self.add(started_ns, now_ns)


class GetsOfAll(Gets):
    """Every key once: the read-back."""

    endless = False


ASKS: dict[str, type[Asks]] = {"puts": Puts, "reads": Gets}
"""Workloads, by name."""
