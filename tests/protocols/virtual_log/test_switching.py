"""Orders, members, replicas that fall behind, the hooks for subclasses, and checked runs."""

import pytest

from concur import Simulation
from concur.effects import Definite, Deliver, Indefinite
from concur.errors import BadInput
from concur.faults.catalogue import ProtocolSwitch
from concur.faults.schedule import Schedule
from concur.machines.kv import Get, Put
from concur.messages import Command
from concur.parts.client import Request
from concur.parts.membership import Order
from concur.parts.switching import SwitchOrder
from concur.protocols.virtual_log import VirtualLog
from concur.protocols.virtual_log.loglet import BARRIER, MEMO
from concur.simulate.campaign import campaign
from concur.verify import Verification, verify
from tests.mutants.virtual_log import DeduplicationReset
from tests.protocols.virtual_log.helpers import KV, LOGLETS, NATIVE, Restless, Scene, name_of
from tests.scale import scaled


def local(scene: Scene, replica: str, key: str = "x"):
    return KV.decode_result(scene[replica].query(KV.encode(Get(key))))


@pytest.mark.parametrize("how", ["lags", "restarts", "is wiped"])
@pytest.mark.parametrize("switches", [1, 13])
def test_a_replica_crosses_any_number_of_switches(how: str, switches: int) -> None:
    scene = Scene(VirtualLog())
    if how == "lags":
        scene.isolate("r3")
    else:
        scene.crash("r3", wiped=how == "is wiped")
    for number in range(switches):
        scene.switch(LOGLETS[(number + 1) % len(LOGLETS)])
        scene.write(number, key=f"k{number}")
    scene.wait(1.1)
    scene.heal()
    if how != "lags":
        scene.restart("r3")
    scene.wait(2)
    assert not scene.lost
    scene.crash("r1")
    scene.write(1)
    assert [local(scene, "r3", f"k{number}") for number in range(switches)] == [*range(switches)]


@pytest.mark.parametrize("loglet", LOGLETS)
def test_every_loglet_can_move_to_other_replicas(loglet: str) -> None:
    scene = Scene(VirtualLog(loglet=loglet), spares=3)
    scene.write(1)
    scene.result(scene.ask(Order(members=("r4", "r5", "r6"))))
    for old in ("r1", "r2", "r3"):
        scene.crash(old, wiped=True)
    assert scene.read() == 1
    assert scene["r4"].replica_status().members == ("r4", "r5", "r6")


@pytest.mark.parametrize("loglet", [name for name in LOGLETS if name != "epaxos"])
def test_the_designated_leader_leads_and_stays_across_a_switch(loglet: str) -> None:
    scene = Scene(VirtualLog(loglet=loglet))
    scene.result(scene.ask(Order(leader="r3")))
    assert scene["r3"].replica_status().leads
    scene.switch("epaxos")
    assert scene["r3"].replica_status().leader is None
    scene.switch(loglet)
    assert scene["r3"].replica_status().leads


def test_a_segment_has_its_own_parameters_over_those_of_the_virtual_log() -> None:
    scene = Scene(VirtualLog(batch_max=7, queue_max=99))
    scene.switch("raft:reads=lease,batch_max=3")
    params = scene["r2"].loglet.params
    assert (params.reads, params.batch_max, params.queue_max) == ("lease", 3, 99)
    scene.switch("raft")
    assert (scene["r2"].loglet.params.reads, scene["r2"].loglet.params.batch_max) == ("quorum", 7)


@pytest.mark.parametrize(
    "order",
    [
        SwitchOrder(protocol="dynamo"),
        SwitchOrder(protocol="raft:batch_max=0"),
        SwitchOrder(protocol="raft:batch_delay_s=1000"),
        SwitchOrder(protocol="multi-paxos:phase1_quorum=4"),
        Order(members=("r1", "r7")),
        Order(members=("r1", "r2"), learners=("r3",)),
        Order(leader="r4"),
        SwitchOrder(members=("r1", "r2"), replaces=("r1", "r2", "r4")),
    ],
    ids=str,
)
def test_an_invalid_order_is_rejected_before_anything_is_sealed(order: Order) -> None:
    scene = Scene(VirtualLog(), spares=1)
    assert isinstance(scene.outcome(scene.ask(order)), Definite)
    scene.wait(2)
    assert scene.count["sealed"] == 0


@pytest.mark.parametrize(
    "order",
    [
        Order(members=("r1", "r2", "r4")),
        Order(leader="r3"),
        SwitchOrder(protocol="multi-paxos:phase2_quorum=3"),
    ],
    ids=str,
)
def test_nothing_is_sealed_while_a_replica_that_the_segment_needs_is_down(order: Order) -> None:
    scene = Scene(VirtualLog(), spares=1)
    scene.crash("r3")
    scene.crash("r4")
    scene.wait(2)
    assert isinstance(scene.outcome(scene.ask(order)), Indefinite)
    assert scene.count["sealed"] == 0


@pytest.mark.parametrize("loglet", LOGLETS)
def test_a_full_queue_does_not_delay_a_switch(loglet: str) -> None:
    scene = Scene(VirtualLog(loglet=loglet, queue_max=1, pipeline_max=1, batch_max=1))
    before = scene.now
    writes = [scene.ask(Put(key, 1)) for key in "ab"]
    order = scene.ask(SwitchOrder(protocol="raft:queue_max=9"))
    scene.settle()
    assert [scene.result(op) for op in (*writes, order)] == [None] * 3
    assert scene.now == before


def test_a_late_copy_of_an_order_undoes_no_later_one() -> None:
    scene = Scene(VirtualLog())
    first = scene.ask(SwitchOrder(protocol="zab"))
    [copy] = [packet for packet in scene.in_flight if name_of(packet) == "Switch"]
    scene.result(first)
    scene.switch("epaxos")
    scene.in_flight.append(copy)
    scene.wait(2)
    assert (scene["r1"].current.number, scene["r1"].current.loglet) == (3, "epaxos")


@pytest.mark.parametrize("command", [BARRIER, Command(MEMO, 1, b"")])
def test_a_client_cannot_submit_an_internal_command(command: Command) -> None:
    scene = Scene(VirtualLog())
    executed = scene["r1"].executed
    scene.step(scene.slots["r1"], Deliver("c1", Request(command)))
    scene.wait(1)
    assert scene["r1"].executed == executed


def test_the_memo_is_replicated_state() -> None:
    scene = Scene(Restless())
    scene.crash("r3", wiped=True)
    scene.wait(15)
    scene.restart("r3")
    scene.wait(3)
    for slot in scene.slots.values():
        slot.timers.pop(("", "whim"), None)
    scene.wait(3)
    [memo] = {scene[replica].memo for replica in ("r1", "r2", "r3")}
    assert int(memo) > 3
    assert scene["r3"].opened < scene["r1"].opened == scene["r1"].current.number


@pytest.mark.parametrize("protocol", ["raft", "virtual-log"])
def test_a_schedule_names_only_loglets(protocol: str) -> None:
    faults = Schedule((ProtocolSwitch(at_s=0.1, protocol="paxos"),), 0.5)
    with pytest.raises(BadInput, match=r"paxos.: (it cannot switch|expected one of raft)"):
        Simulation(protocol).run(faults=faults, seconds=1)


@pytest.mark.parametrize("protocol", [VirtualLog(), Restless()], ids=lambda each: each.name)
def test_campaigns_with_switches_break_nothing(protocol: VirtualLog) -> None:
    found = campaign(protocol, range(scaled(4, 200)), swarm=True, faults="all")
    assert (found.violations, found.unknown) == ((), ())
    assert found.coverage["protocol switches"] >= found.runs


def verified(protocol: VirtualLog, to: str, **bounds) -> Verification:
    bounds = {"replicas": 2, "clients": 1, "commands": 1, "timeouts_max": 0} | bounds
    orders = [f"protocol={to}"]
    return verify(protocol, orders=orders, strategy="breadth-first", budget_s=None, **bounds)


def test_the_model_checker_exhausts_a_write_that_races_a_switch() -> None:
    found = verified(VirtualLog(loglet=NATIVE), "epaxos")
    assert (found.verdict, found.exhausted) == ("holds", True)
    assert verified(DeduplicationReset(loglet=NATIVE), "epaxos").verdict == "violated"


@pytest.mark.long
def test_the_model_checker_finds_no_violation_early_in_a_switch_of_three_replicas() -> None:
    """The whole space has over 25 million states, and takes more than 10 GB."""
    bounds = {"replicas": 3, "commands": 0, "states_max": 500_000}
    found = verified(VirtualLog(loglet=NATIVE), NATIVE, **bounds)
    assert found.verdict != "violated"
    assert found.unique_states >= bounds["states_max"]


def test_every_replica_names_the_wanted_leader_that_does_not_answer() -> None:
    scene = Scene(VirtualLog(), spares=1)
    scene.switch("raft", leader="r3")
    scene.crash("r3")
    scene.wait(2)
    for replica in (scene["r1"], scene["r4"]):
        assert replica.obstacle(replica.plan("zab", (), "r3", "")) == "no answer from r3"
    outcome = scene.outcome(scene.ask(SwitchOrder((), (), "r3", "zab")))
    assert outcome == Indefinite("deadline passed: no answer from r3")
