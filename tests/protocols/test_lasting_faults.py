"""One server is sick for good: a protocol keeps serving, or declares that it does not.

The short suite runs the cases that once stopped a protocol. `-m long` runs every severity of every
fault on every replica.
"""

import pytest

from concur import Raft, Simulation, compare
from concur.faults.catalogue import Lasting
from concur.faults.lasting import LASTING
from concur.faults.schedule import Schedule
from concur.protocols import all_protocols, as_protocol
from concur.protocols.two_phase_commit import shard
from concur.protocols.virtual_log.replica import LOGLETS
from concur.simulate.liveness import PROPERTY
from concur.workloads import transactional_workload
from tests.protocols.lasting import PAUSE_MAX_S, SICK_FROM_S, matrix, pause_s

SURVIVORS = (
    "raft", "multi-paxos", "pig-paxos", "compartmentalized-paxos", "fast-paxos",
    "viewstamped-replication", "viewstamped-replication-on-disk", "zab", "epaxos",
    "chain-replication", "craq", "virtual-log", "xpaxos",
)  # fmt: skip
OTHER_LOGLETS = tuple(f"virtual-log:loglet={name}" for name in LOGLETS if name != "raft")
TOLERANT = tuple(kind.name for kind in all_protocols() if kind().crash_tolerance(3))


def sick(host: str, kind: str, **fields: object) -> Lasting:
    return Lasting(at_s=SICK_FROM_S, host=host, kind=kind, **fields)


SAMPLE = (
    *((name, sick("r3", "deaf")) for name in SURVIVORS),
    ("multi-paxos", sick("r1", "deaf")),
    ("multi-paxos", sick("r3", "cut-link", peer="r1")),
    ("compartmentalized-paxos", sick("l2", "deaf")),
    ("compartmentalized-paxos", sick("p1", "slow-cpu", factor=100_000)),
    ("chain-replication", sick("r3", "lasting-slow-disk", factor=5000)),
    ("chain-replication", sick("r1", "crash-looping", for_s=0.3, gap_s=0.05)),
    ("craq", sick("r3", "lasting-slow-disk", factor=5000)),
    ("craq", sick("r2", "slow-cpu", factor=100_000)),
    ("viewstamped-replication-on-disk", sick("r1", "crash-looping", for_s=0.3, gap_s=0.05)),
)


@pytest.mark.parametrize(("name", "fault"), SAMPLE, ids=str)
def test_one_sick_server_does_not_stop_the_others(name: str, fault: Lasting) -> None:
    assert pause_s(as_protocol(name), 3, fault) < PAUSE_MAX_S


@pytest.mark.parametrize("gap_s", [0.3, 1.3])
@pytest.mark.parametrize("name", ["chain-replication", "craq"])
def test_a_crash_loop_does_not_put_off_the_repair_of_a_chain(name: str, gap_s: float) -> None:
    faults = sick("r3", "cut-link", peer="r4"), sick("r5", "crash-looping", for_s=0.3, gap_s=gap_s)
    assert pause_s(as_protocol(name), 5, *faults) < PAUSE_MAX_S


def test_every_protocol_that_tolerates_a_failure_declares_what_stalls_it() -> None:
    for name in TOLERANT:
        declared = as_protocol(name).stalled_by(3)
        assert declared is not None, name
        assert set(declared) <= set(() if name in SURVIVORS else LASTING), name


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "replicas"),
    [(name, 5) for name in SURVIVORS] + [(name, 3) for name in (*TOLERANT, *OTHER_LOGLETS)],
)
def test_exactly_the_declared_faults_stall_a_protocol(name: str, replicas: int) -> None:
    protocol, stalls = as_protocol(name), {}
    for kind in LASTING:
        if kind != "wiped" or protocol.tags.recovers_wiped:
            faults = matrix(protocol, replicas, kind)
            stalling = (f for f in faults if pause_s(protocol, replicas, f) >= PAUSE_MAX_S)
            if fault := next(stalling, None):
                stalls[kind] = str(fault)
    assert set(stalls) == set(protocol.stalled_by(replicas)), stalls


def test_a_declared_fault_stalls_its_protocol() -> None:
    assert pause_s(as_protocol("nopaxos"), 3, sick("r1", "deaf")) >= PAUSE_MAX_S


def ending_faults(protocol: object) -> set[str]:
    """Return the lasting faults that end some short random schedules."""
    runs = (
        Simulation(protocol, replicas=5, clients=1, seed=seed).run(
            "uniform:think_s=1", faults="all", seconds=1
        )
        for seed in range(12)
    )
    return {fault.kind for run in runs for fault in run.schedule_.lasting}


def test_campaigns_inject_only_what_a_protocol_declares_that_it_survives() -> None:
    class Fragile(Raft):
        def stalled_by(self, replicas: int) -> tuple[str, ...]:
            return tuple(kind for kind in LASTING if kind != "paused")

    class Undeclared(Raft):
        def stalled_by(self, replicas: int) -> None:
            return None

    assert ending_faults(Fragile()) == {"paused"}
    assert ending_faults(Undeclared()) == set()


def test_compare_shows_what_a_protocol_cannot_survive() -> None:
    names = ["raft", "nopaxos", "unreplicated"]
    found = compare(names, faults="paused", workload="uniform:think_s=0.1", seconds=1, seeds=[0])
    rows = {row["protocol"]: row["stalled_by"] for row in found.as_json()["rows"]}
    assert rows == {"raft": [], "nopaxos": ["deaf"], "unreplicated": list(LASTING)}
    assert "nopaxos cannot survive a lasting fault of one replica: deaf." in found.findings()
    assert "lasting faults, for unreplicated: any of them can stop it" in found.left_out
    assert "Not ranked, as measured without the lasting faults: unreplicated." in found.findings()
    assert not any("for one server" in line for line in found.findings())
    assert [span.to_s for span in found.stories[0]] == [1]


def test_compare_names_a_protocol_that_needs_every_server():
    load = f"{transactional_workload(as_protocol('ramp'))}:think_s=0.05"
    found = compare(["ramp"], workload=load, seconds=0.1, seeds=[0])
    assert "ramp cannot survive a lasting fault of one replica: any kind." in found.findings()


def test_a_slow_disk_lasts_beside_a_lasting_fault():
    def lasting(faults):
        run = Simulation("raft", replicas=5, clients=1)
        run.run("uniform:think_s=0.5", faults=faults, seconds=1, preload=False)
        return {fault.kind for fault in run.schedule_.lasting}

    assert lasting("deaf,slow-disk") == {"deaf", "lasting-slow-disk"}
    assert lasting("slow-disk") == set()


def test_a_lasting_fault_does_not_wait_for_a_server_that_is_always_wiped():
    faults = sick("r1", "wiped", for_s=0.3, gap_s=0.05), sick("r2", "deaf")
    run = Simulation("multi-paxos", replicas=5, clients=1)
    run.run("uniform:think_s=0.5", faults=Schedule(faults, SICK_FROM_S), seconds=1, preload=False)
    assert run.world_.sick == dict.fromkeys(("r1", "r2"), SICK_FROM_S * 10**9)
    assert (run.violations_, run.coverage_["lasting: deaf"]) == ((), 1)


@pytest.mark.parametrize("faults", ["deaf", "crash"])
def test_a_lock_that_is_never_released_is_not_excused_as_a_conflict(faults, monkeypatch):
    def violations():
        run = Simulation("two-phase-commit", clients=2, check_every=0, liveness_s=4)
        load = f"{transactional_workload(run.protocol)}:think_s=0.2,reads=0.1,writes=0.9"
        run.run(load, faults=faults, seconds=1, preload=False)
        return [violation.property for violation in run.violations_]

    assert violations() == []
    monkeypatch.setattr(shard, "is_locked_out", lambda *arguments: True)
    assert violations() == [PROPERTY]


@pytest.mark.parametrize("replicas", [2, 3])
def test_honu_converges_around_a_cut_link_unless_it_is_the_only_one(replicas):
    cut = Lasting(at_s=0.1, host="r2", kind="cut-link", peer="r1")
    faults = Schedule(faults=(cut,), heal_at_s=0.1)
    protocol = as_protocol("honu")
    run = Simulation(protocol, replicas=replicas, clients=6).run(
        "uniform:think_s=0.05", faults=faults, seconds=1
    )
    assert run.verdict_.valid is (replicas > 2)
    assert ("cut-link" in protocol.stalled_by(replicas)) is (replicas == 2)
