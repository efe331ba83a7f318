"""A new member of a base class is a decision, and does not break a subclass that has its name."""

import dataclasses
import pickle

import cloudpickle
import msgspec
import pytest

from concur import BadInput, Raft, Simulation, durable, parameter
from concur._internal.members import SharedName, added_members
from concur.machines import Batch, KeyValue
from concur.machines.kv import Get, Put
from concur.workloads import ClientScript, Workload
from tests.compat import members

pytestmark = pytest.mark.filterwarnings("ignore:.*cannot override the inherited member")


def test_the_members_of_each_base_class_are_listed():
    listed, current = members.read(members.LISTED), members.current()
    changed = [
        f"{cls}.{name}"
        for cls in sorted(listed | current)
        for name in listed.get(cls, set()) ^ current.get(cls, set())
    ]
    assert not changed, (
        "keep a released member; make a new one private, or document it and run: "
        "python -m tests.compat.members"
    )


def subclass(base, **body):
    return type(base)(base.__name__, (base,), {"__module__": __name__, **body})


def clashing_values(base):
    """Return a value of another kind for each member that `base` has gained, where there is one."""
    return {
        name: 7 if isinstance(member, str | tuple) else "own"
        for name, _, member in added_members(subclass(base))
        if member is not None and name[0] != "_" and name not in READ_BY_COMPILED_CODE
    }


READ_BY_COMPILED_CODE = ("located", "needs_turn_end", "with_descendants", "descendant_at")
"""Compiled code has no frames, so it sees the subclass's attribute. All are in 0.3."""


def annotations(values):
    return {name: type(value) for name, value in values.items()}


def own_method(self, a, b, c, d, e, f, g):
    return "own"


def clashing_methods(base):
    """Return a method for each gained member, unless that takes any arguments or is compiled."""
    unknown = {"with_roles", "is_congested", "write_behind"}
    return dict.fromkeys(clashing_values(base).keys() - unknown, own_method)


def history(protocol="raft", workload="ycsb-a:keys=3", **options):
    simulation = Simulation(protocol, replicas=3, clients=1, **options)
    run = simulation.run(workload, seconds=0.05)
    assert run.verdict_.valid is True
    return [(op.f, op.key, op.result) for op in run.history_.operations()]


class Reader(ClientScript):
    def choose(self, result):
        return Get("k")


class Preloaded(Workload, frozen=True, kw_only=True):
    script = Reader

    def preload(self):
        return iter([Put("k", "v")])


class Catalogue(Preloaded, frozen=True, kw_only=True):
    records: int = 3
    translated: bool = True


def test_a_workload_keeps_its_own_parameters():
    values = clashing_values(Workload)
    del values["rate_total"]  # its default is None, so any value overrides it
    fields = [(name, type(value), value) for name, value in values.items()]
    own = msgspec.defstruct("Own", fields, bases=(Preloaded,), kw_only=True, module=__name__)
    assert history(workload=own(name="w")) == history(workload=Preloaded(name="w"))
    assert {name: getattr(own(name="w"), name) for name in values} == values


def test_a_workload_with_a_clash_is_copied_and_described():
    workload = pickle.loads(pickle.dumps(Catalogue(name="w", records=5)))
    assert (workload.records, workload.translated) == (5, True)
    assert "records=5" in workload.describe()
    assert history(workload=workload)[-1] == ("get", "k", "v")


def test_a_method_that_is_no_override_is_not_called_and_warns():
    workload = subclass(Preloaded, records=lambda self: ["row"])(name="w")
    with pytest.warns(UserWarning, match=r"Preloaded\.records cannot override"):
        assert history(workload=workload)[-1] == ("get", "k", "v")
    assert workload.records() == ["row"]


def test_a_protocol_keeps_its_own_parameters():
    values = clashing_values(Raft)
    parameters = {name: parameter(default=value) for name, value in values.items()}
    protocol = subclass(Raft, __annotations__=annotations(values), **parameters)(situations=8)
    protocol = cloudpickle.loads(cloudpickle.dumps(protocol.clone()))
    assert history(protocol) == history()
    assert protocol.get_params().items() >= (values | {"situations": 8}).items()


def test_a_protocol_keeps_its_own_constants_and_methods():
    values = clashing_values(Raft)
    for body in (values, clashing_methods(Raft)):
        kind = subclass(Raft, **body)
        assert history(kind()) == history()
        assert {name: getattr(kind, name) for name in body} == body


@pytest.mark.parametrize("role", ["replica", "client"])
def test_a_node_keeps_its_own_fields_and_methods(role):
    base = getattr(Raft, role)
    values = clashing_values(base)
    fields = {name: durable(value) for name, value in values.items()}
    with_fields = subclass(base, __annotations__=annotations(values), **fields)
    assert with_fields.defaults_.items() >= values.items()
    expected = history(subclass(Raft, **{role: subclass(base)})())
    for kind in (subclass(with_fields), subclass(base, **clashing_methods(base))):
        assert history(subclass(Raft, **{role: kind})()) == expected


def test_a_machine_keeps_the_attributes_of_its_instances():
    class Own(KeyValue):
        def __init__(self, may_grow):
            self.may_grow = may_grow

    @dataclasses.dataclass
    class Declared(KeyValue):
        may_grow: object
        size: int

    for machine in (Own(False), Declared(False, 1)):
        assert machine.may_grow is False
        assert grows(machine)
    assert not grows(Own(lambda command: False))


def grows(machine):
    batch = Batch(machine)
    return batch.may_grow((Put("k", "v"),))


def test_overrides_still_override():
    class Own(Raft):
        situations = ["elected"]

        def check_spares(self, replicas, spares, strict=True):
            raise BadInput("no spares")

    assert not any(isinstance(member, SharedName) for member in vars(Own).values())
    with pytest.raises(BadInput, match="no spares"):
        history(Own())
