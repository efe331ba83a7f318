"""A regression test builds a user's machine with the arguments that its violation needs."""

import msgspec
import pytest

from concur.core.values import Set
from concur.errors import BadInput
from concur.machines.kv import Get, KeyValue, Put
from concur.verify import Counterexample, Scenario, verify_scenario
from concur.verify.counterexamples.as_source import Names
from tests.verify.ping import PingPong


class Store(KeyValue):
    """Ignores writes unless `writable`. Only then are PingPong's empty reads stale."""

    def __init__(self, writable=False):
        self.writable = writable

    def apply(self, state, command):
        return super().apply(state, command) if self.writable else (state, None)


class NoDefault(Store):
    def __init__(self, writable=None):
        if writable is None:
            raise ValueError("writable is required")
        super().__init__(writable)


class Renamed(Store):
    def __init__(self, mode="r"):
        super().__init__(mode == "w")


class Derived(Store):
    def __init__(self, writable=None):
        super().__init__(writable or {"x"})


class Unreadable(Store):
    def __init__(self, log=None):
        super().__init__(True)

    @property
    def log(self):
        raise RuntimeError("no log")


class Record(KeyValue, msgspec.Struct, frozen=True):
    writable: Set


WRITABLE = Renamed("w")


def stale_read(machine):
    scenario = Scenario(
        protocol=PingPong(),
        machine=machine,
        replicas=1,
        clients=1,
        commands=((Put("x", "a"), Get("x")),),
        timeouts_max=0,
    )
    return Counterexample.of(scenario, verify_scenario(scenario))


@pytest.mark.parametrize(
    ("machine", "call"),
    [
        (Store(True), "Store(writable=True)"),
        (NoDefault(True), "NoDefault(writable=True)"),
        (Derived(), "Derived()"),
        (Unreadable(), "Unreadable()"),
        (Record(Set("x")), 'Record(writable=Set(("x",)))'),
        (Store([1]), "Store(writable=[1])"),
        (f"{__name__}:WRITABLE", f'"{__name__}:WRITABLE"'),
    ],
)
def test_the_regression_test_fails_while_the_bug_remains(machine, call):
    source = stale_read(machine).regression_test()
    names = {}
    exec(source, names)
    with pytest.raises(AssertionError, match="not linearizable"):
        names["test_ping_pong_keeps_linearizability"]()
    assert f"machine={call}," in source


@pytest.mark.parametrize("machine", [WRITABLE, Store(frozenset("x"))])
def test_a_machine_that_cannot_be_built_again_makes_no_test(machine):
    with pytest.raises(BadInput, match="attributes of the same names"):
        stale_read(machine).regression_test()


def test_an_obsolete_event_does_not_hide_the_machines_arguments():
    example = stale_read(Store(True))
    outdated = msgspec.structs.replace(example, events=("no such event", *example.events))
    assert "machine=Store(writable=True)," in outdated.regression_test()


def test_infinity_is_written_as_an_expression():
    assert Names({}).value((float("inf"), 0.5)) == '(float("inf"), 0.5)'
