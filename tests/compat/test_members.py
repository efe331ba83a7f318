"""A new member of a base class is a decision, and a subclass may have its own use for the name."""

import pytest

from concur import BadInput, Raft, Simulation
from concur.machines import Batch, KeyValue
from concur.machines.kv import Delete, Get, Put
from concur.workloads import ClientScript, Workload
from tests.compat import members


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


class Table(Preloaded, frozen=True, kw_only=True):
    def records(self):
        return ["row"]


@pytest.mark.parametrize("kind", [Catalogue, Table])
def test_a_workload_has_its_own_records(kind):
    assert history(workload=kind(name="w"))[-1] == ("get", "k", "v")


def test_a_protocol_has_its_own_attributes():
    class Own(Raft):
        derived_params = tolerated_differences = "own"

    assert history(Own()) == history()
    assert Own().unsafe_beside(Own(), 3) == ""


def test_callers_keep_the_public_names():
    assert list(Preloaded(name="w").records()) == [Put("k", "v")]
    raft = Raft(witnesses=("r3",), read_replicas=("r4",))
    assert (raft.has_roles, raft.witness_ids, raft.read_replica_ids) == (True, ("r3",), ("r4",))
    with pytest.raises(BadInput, match="spares: 0"):
        raft.check_spares(3, 0)


def test_only_a_callable_overrides_a_hook():
    class Own(KeyValue):
        apply_steps = snapshot_pieces = 4

        def __init__(self, may_grow):
            self.may_grow = may_grow

    batch, put = Batch(Own(False)), (Put("k", "v"),)
    assert batch.may_grow(put)
    assert not batch.may_grow((Delete("k"),))
    assert not Batch(Own(lambda command: False)).may_grow(put)
    state, _ = batch.apply(batch.initial(), put)
    assert batch.restore(b"".join(batch._stream(state))) == state


def test_a_documented_member_can_be_overridden():
    class Own(Raft):
        def check_spares(self, replicas, spares):
            raise BadInput("no spares")

    with pytest.raises(BadInput, match="no spares"):
        history(Own())
