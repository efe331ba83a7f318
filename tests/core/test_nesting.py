"""New values have a fixed limit on nesting, and stored ones can be read from a deep stack."""

import sys
from functools import reduce
from typing import Any

import msgspec
import pytest

from concur._codec import codec
from concur._internal.inputs import DEPTH_MAX
from concur.errors import BadInput
from concur.histories import History, read_history
from concur.histories.formats import write_edn, write_jsonl
from concur.histories.history import NESTING_MAX
from concur.machines.base import Machine, MachineCommand


def nested(depth, wrap=lambda inner: (inner,)):
    return reduce(lambda inner, _: wrap(inner), range(depth), 1)


def near_the_recursion_limit(call):
    def descend(frames):
        return descend(frames - 1) if frames else call()

    frame, used = sys._getframe(), 0
    while frame := frame.f_back:
        used += 1
    return descend(sys.getrecursionlimit() - used - 80)


@pytest.mark.parametrize("wrap", [lambda x: [x], lambda x: {"k": x}, lambda x: frozenset([x])])
def test_recipes_store_values_up_to_the_limit(wrap):
    value = nested(DEPTH_MAX, wrap)
    assert near_the_recursion_limit(lambda: codec.decode(codec.encode(value))) == value
    with pytest.raises(BadInput, match="at most 100 levels"):
        codec.encode(wrap(value))


def test_a_value_that_contains_itself_is_refused():
    value = []
    value += [value, value]
    with pytest.raises(BadInput, match="nested too deeply"):
        codec.encode(value)


def test_deeper_values_and_keys_of_earlier_releases_are_still_read():
    stored = b"\x01" + b"\x92\x01" * 480 + b"\x01"
    assert near_the_recursion_limit(lambda: codec.decode(stored)) == nested(480)
    assert codec.encode_key(nested(480), is_new=False) == b"\xff" + stored
    with pytest.raises(BadInput, match="at most 100 levels"):
        codec.encode_key(nested(480))


class Echo(MachineCommand, frozen=True):
    value: Any


class Mirror(Machine[int, Echo]):
    name = "mirror"
    commands = (Echo,)

    def initial(self) -> int:
        return 0

    def apply(self, state, command):
        return state, command.value


def test_a_machine_limits_new_commands_and_runs_stored_ones_alike_on_any_stack():
    machine = Mirror()
    machine.encode(Echo(nested(DEPTH_MAX - 1)))
    with pytest.raises(BadInput, match="at most 100 levels"):
        machine.encode(Echo(nested(DEPTH_MAX)))
    stored = msgspec.msgpack.encode(Echo(nested(400)))
    result = near_the_recursion_limit(lambda: machine.decode_result(machine.run(0, stored)[1]))
    assert result == nested(400)


@pytest.mark.parametrize("write", [write_jsonl, write_edn])
def test_a_history_is_written_only_if_it_can_be_read(write, tmp_path):
    def save(value):
        history = History()
        history.invoke(0, "write", None, value, 0)
        write(history, str(tmp_path / "history"))

    save(nested(NESTING_MAX))
    with pytest.raises(BadInput, match="at most 64 deep"):
        save(nested(NESTING_MAX + 1))
    assert next(read_history(str(tmp_path / "history")).events()).value == nested(NESTING_MAX)
