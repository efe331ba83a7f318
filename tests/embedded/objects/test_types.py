"""The ordinary and the registered types of the value layer, and JSON, in replicated objects."""

import json
import subprocess
import sys
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass
from datetime import date, datetime
from typing import Any, NamedTuple

import numpy as np
import pytest
import pytz

import concur
from tests.embedded.objects.harness import Replica
from tests.embedded.objects.probes import action, box


class Spot(NamedTuple):
    x: int
    y: int


@dataclass
class Route:
    stops: list[Spot]
    visits: Counter[Spot]


class Pile:
    def __init__(self, items):
        self.items = items


concur.register_type(Pile, encode=lambda pile: pile.items, decode=Pile)
SPOT = Spot(1, 2)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (float, np.float64(1.5)),
        (dict[int, bool], {np.int64(1): np.True_}),
        (dict[str, int], Counter("aab")),
        (dict[str, int], defaultdict(int, a=1)),
        (tuple[int, int], SPOT),
        (datetime, pytz.timezone("Europe/Oslo").localize(datetime(2030, 7, 1))),
    ],
)
def test_an_ordinary_value_reads_back_equal(start, hint, value):
    it = start(box(hint))
    assert it.save(value) == value
    it.do(action(lambda s: s.save(value)))
    assert it.get() == value


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Spot, SPOT),
        (np.float64, np.float64(1.5)),
        (tuple[set[Spot], frozenset[Spot]], ({SPOT}, frozenset({SPOT}))),
        (dict[Spot, OrderedDict[str, int]], {SPOT: OrderedDict(b=1, a=2)}),
        (defaultdict[str, list[Spot]], defaultdict(list, a=[SPOT])),
        (Route, Route([SPOT], Counter([SPOT]))),
    ],
)
def test_a_declared_class_is_rebuilt_in_arguments_fields_and_results(start, hint, value):
    @concur.replicated(fingerprint="typed")
    class Typed:
        held: hint | None = None

        @concur.command
        def save(self, given: hint) -> str:
            self.held = given
            return repr(given)

        @concur.query
        def get(self) -> tuple[hint, str]:
            return self.held, repr(self.held)

    it = start(Typed)
    assert it.save(value) == repr(it.get()[0]) == it.get()[1] == repr(value)


def test_a_counter_counts_in_every_call_or_its_class_is_refused(start):
    it = start(box(Counter[str], Counter()))
    for word in ("aab", "a"):
        it.do(action(lambda s, word=word: s.value.update(word)))
    assert it.get() == {"a": 3, "b": 1}
    with pytest.raises(concur.BadInput, match="annotate it as a Counter"):
        start(box(dict[str, int], Counter()))


def test_a_key_with_its_own_equality_still_finds_its_entry(start):
    class Folded(str):
        def __eq__(self, other):
            return self.lower() == other.lower()

        def __hash__(self):
            return hash(self.lower())

    assert start(box(dict[str, int], {"a": 1})).do(action(lambda s: s.value[Folded("A")])) == 1


def test_a_registered_class_is_stored_and_may_change_in_place(start):
    it = start(box(list[Pile]))
    it.save([Pile([1])])
    it.do(action(lambda s: s.value[0].items.append(2)))
    assert it.get()[0].items == [1, 2]
    with pytest.raises(TypeError, match="expected Pile"):
        it.save([[1]])


def test_the_stored_form_of_a_registered_class_never_changes():
    replica = Replica({"it": box(Pile)})
    replica["it"].save(Pile("a"))
    assert b"\x96\xa6record\xa6<text>\xa4type\xa4Pile\xa4text\xa1a" in replica.snapshot()


SCRIPT = """
import concur, typing

class Cents:
    def __init__(self, n): self.n = n

class Line(typing.NamedTuple):
    price: Cents

concur.register_type(Cents, encode=lambda cents: cents.n, decode=Cents)

@concur.replicated
class Till:
    last: Line = Line(Cents(1))

    @concur.command
    def add(self, more: Cents) -> Line:
        self.last = Line(Cents(self.last.price.n + more.n))
        return self.last

with concur.embed(directory="data", objects={"till": Till}) as node:
    print(node["till"].add(Cents(2)).price.n)
"""


@pytest.mark.long
def test_a_replica_gets_the_types_that_a_script_registers(tmp_path):
    (tmp_path / "main.py").write_text(SCRIPT)
    for total in (b"3\n", b"5\n"):
        assert subprocess.check_output([sys.executable, "main.py"], cwd=tmp_path) == total


class Lenient(json.JSONEncoder):
    def default(self, value):
        return str(value)


@pytest.mark.parametrize(
    "options", [{}, {"default": str}, {"cls": Lenient}, {"indent": 1, "default": repr}]
)
def test_json_sees_stored_containers_as_built_in_ones(start, options):
    value = {"a": [{"b": 1}, [], {}], "c": [{1}, date(2030, 1, 1)] if options else None}
    exported = start(box(Any, value)).do(action(lambda s: json.dumps([s.value], **options)))
    assert exported == json.dumps([value], **options)


def test_a_defaultdict_that_would_read_back_with_another_factory_is_refused():
    class Quota:
        left: defaultdict[str, int] = concur.field(lambda: defaultdict(lambda: 100))

        @concur.command
        def use(self, name: str) -> None:
            self.left[name] -= 1

    with pytest.raises(concur.BadInput, match=r"left.*another factory"):
        concur.replicated(Quota)().use("ann")
