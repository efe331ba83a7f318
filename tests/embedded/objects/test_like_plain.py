"""The same calls give the same results on a replicated and a plain instance, or are refused."""

import copy
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import IntEnum, StrEnum
from fractions import Fraction
from typing import Any, NamedTuple

from hypothesis import given, settings
from hypothesis import strategies as st

import concur
from concur import CommandRefused
from concur.embedded.objects.schema import Schema
from tests.embedded.objects.harness import Replica, plain_instance, replay, stop_replicas
from tests.embedded.objects.operations import DICT, LIST, SET, outcome
from tests.scale import scaled


class Role(StrEnum):
    GUEST = "guest"


class Level(IntEnum):
    LOW = 1


class Seat(NamedTuple):
    row: int
    number: int


@dataclass(frozen=True)
class Person:
    id: int
    name: str = field(compare=False)


@dataclass(frozen=True, eq=False)
class Ticket:
    number: int


@dataclass
class Box:
    items: list[Any] = field(default_factory=list)
    pair: tuple[int, dict[int, int]] = (0, None)


class Zone(tzinfo):
    def utcoffset(self, at):
        return timedelta(hours=1)

    def dst(self, at):
        return timedelta(0)


NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
KEYS = (
    1, 1.0, True, Decimal(1), Fraction(1), Level.LOW, "guest", Role.GUEST, (1, 2), Seat(1, 2),
    (Level.LOW, 2), Person(1, "Ann"), Person(1, "Anne"), Ticket(1), Ticket(1), frozenset(), NOON,
    NOON.astimezone(Zone()), NOON.astimezone(timezone(timedelta(hours=3))),
)  # fmt: skip
KEYED = [
    lambda x, i, j: x.setdefault(KEYS[i + j], j),
    lambda x, i, j: x.__setitem__(KEYS[i - j], i),
    lambda x, i, j: (KEYS[i + j] in x, x.get(KEYS[i * j % len(KEYS)]), len(x)),
    lambda x, i, j: x.pop(KEYS[i + j], None),
]
MOVES = [
    lambda x, i, j: x.box.items.append(copy.deepcopy(x.items[-1:])),
    lambda x, i, j: x.box.pair[1].__setitem__(i, j),
    lambda x, i, j: setattr(x.box, "pair", (i, x.box.pair[1])),
    lambda x, i, j: x.table.__setitem__(i, x.table.pop(j)),
    lambda x, i, j: x.items.append(x.items.pop(0)),
    lambda x, i, j: x.table.clear() or x.items.clear() or x.members.clear(),
    lambda x, i, j: setattr(x, "table", dict(reversed(x.table.items()))),
    lambda x, i, j: setattr(x, "members", x.members.copy()),
]
TARGETS = {"items": LIST, "table": DICT, "members": SET, "keyed": KEYED, "": MOVES}


@concur.replicated(fingerprint="things1")
class Things:
    items: list[Any] = concur.field(list)
    table: dict[Any, Any] = concur.field(dict)
    members: set[int] = concur.field(set)
    keyed: dict[Any, int] = concur.field(dict)
    box: Box = Box(pair=(0, {}))
    known: Role | Level | Person | Ticket | None = None

    @concur.command
    def do(self, steps: list[tuple[str, int, int, int]]) -> list[Any]:
        return [self.step(*each) for each in steps]

    def step(self, name, number, i, j):
        operations = TARGETS[name]
        found = outcome(operations[number % len(operations)], getattr(self, name, self), i, j)
        return found.__name__ if isinstance(found, type) else copy.deepcopy(found)

    @concur.query
    def all(self) -> Any:
        return self.items, list(self.table.items()), self.members, [*self.keyed.values()], self.box


SMALL = st.integers(-9, 9)
STEP = st.tuples(st.sampled_from(sorted(TARGETS)), st.integers(0, 13), SMALL, SMALL)


@settings(max_examples=scaled(30, 3000), deadline=None)
@given(st.lists(st.lists(STEP, min_size=1, max_size=5), min_size=5, max_size=25))
def test_a_replicated_instance_behaves_like_a_plain_one(calls):
    replica, plain = Replica({"things": Things}), plain_instance(Things)
    for steps in calls:
        try:
            result = replica["things"].do(steps)
        except CommandRefused as refusal:
            assert isinstance(refusal, TypeError)  # noqa: PT017
        else:
            assert result == plain.do(steps)
        assert replica["things"].all() == plain.all()
    assert replay({}, replica.log) == replica.snapshot()
    stop_replicas()


def test_every_key_finds_exactly_the_keys_that_equal_it():
    for stored in range(len(KEYS)):
        replica, plain = Replica({"things": Things}), plain_instance(Things)
        for steps in [[("keyed", 0, stored, 0)], *([("keyed", 2, i, 0)] for i in range(len(KEYS)))]:
            try:
                result = replica["things"].do(steps)
            except CommandRefused:
                assert steps[0][1] == 0 or type(KEYS[stored]) is Ticket
            else:
                assert result == plain.do(steps)


@dataclass(frozen=True)
class Badge:
    role: Role
    number: int


@concur.replicated
class Guests:
    badges: set[Badge] = concur.field(set)
    people: set[Person] = concur.field(set)

    @concur.command
    def admit(self, numbers: list[int]) -> bool:
        self.badges.update(Badge(Role.GUEST, number) for number in numbers)
        return Badge(Role.GUEST, 0) in self.badges

    @concur.command
    def greet(self, numbers: list[int]) -> int:
        self.people.update(Person(number % 150, str(number)) for number in numbers)
        return len(self.people)


def test_new_keys_do_not_read_all_the_others(monkeypatch):
    guests, opened, original = Replica({"guests": Guests})["guests"], [], Schema._instance
    guests.admit(list(range(200)))
    monkeypatch.setattr(Schema, "_instance", lambda *call: opened.append(1) or original(*call))
    assert guests.admit([200])
    assert len(opened) < 10
    assert guests.greet(list(range(200))) == 150
    assert len(opened) < 500
