"""A regression test builds a user's machine with the arguments that its violation needs."""

import pytest

from concur.errors import BadInput
from concur.machines.kv import Get, KeyValue, Put
from concur.verify import Counterexample, Scenario, verify_scenario
from tests.verify.ping import PingPong


class Store(KeyValue):
    """Ignores writes unless `writable`. Only then are PingPong's empty reads stale."""

    def __init__(self, writable=False):
        self.writable = writable

    def apply(self, state, command):
        return super().apply(state, command) if self.writable else (state, None)


class NoDefault(Store):
    def __init__(self, writable):
        super().__init__(writable)


class Renamed(Store):
    def __init__(self, mode="r"):
        super().__init__(mode == "w")


class Derived(Store):
    def __init__(self, writable=None):
        super().__init__(writable or {"x"})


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
    ],
)
def test_the_regression_test_fails_while_the_bug_remains(machine, call):
    source = stale_read(machine).regression_test()
    names = {}
    exec(source, names)
    with pytest.raises(AssertionError, match="not linearizable"):
        names["test_ping_pong_keeps_linearizability"]()
    assert f"machine={call}," in source


def test_a_machine_that_cannot_be_built_again_makes_no_test():
    with pytest.raises(BadInput, match=r"Renamed .* attribute of the same name"):
        stale_read(Renamed("w")).regression_test()
