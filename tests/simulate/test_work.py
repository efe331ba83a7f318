"""Work that protocols count: what the simulator charges for it, and what stays free."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from concur import Simulation
from concur.protocols.epaxos.index import ENTRY_WORK
from concur.protocols.epaxos.replica import INSTANCE_WORK
from concur.simulate import DEFAULT, SERVER, Case, Costs, Cpu, replay
from concur.simulate.costs import FREE
from concur.simulate.trace import FileRecorder

PUTS = "uniform:reads=0,updates=1,keys=50"
ONLY_WORK = replace(FREE, server=Cpu(0, 0, 0, work_ns=1000))


def units_per_command(protocol: str, load: str | None = PUTS, **options: Any) -> float:
    run = Simulation(protocol, costs=ONLY_WORK, **{"replicas": 3, "clients": 1} | options)
    return run.run(load, seconds=0.1, warmup_s=0.02, preload=False).metrics_["cpu_us_per_command"]


@pytest.mark.parametrize("protocol", ["epaxos", "virtual-log:loglet=epaxos"])
def test_each_replica_pays_for_an_instance_its_entries_and_a_dependency(protocol: str) -> None:
    key_and_session = 2 * (1 + ENTRY_WORK)
    expected = 3 * (INSTANCE_WORK + key_and_session + 1)
    assert units_per_command(protocol) == pytest.approx(expected, rel=0.03)


def test_only_protocols_that_count_work_pay_for_it() -> None:
    assert units_per_command("unreplicated", replicas=1) == 0
    assert units_per_command("dynamo") > 0
    assert units_per_command("eiger", None) > 0


def test_checking_a_run_costs_no_work() -> None:
    checked, unchecked = (units_per_command("epaxos", clients=4, check_every=n) for n in (1, 0))
    assert checked == unchecked


def test_the_default_price_is_the_measured_share_of_a_message() -> None:
    assert Simulation("epaxos").costs == Case(protocol="epaxos").costs == DEFAULT
    default, server = (c.server.work_ns / c.server.receive_ns for c in (DEFAULT, SERVER))
    assert default == pytest.approx(server, rel=0.1)
    assert Costs().server.work_ns == 0


def test_a_trace_replays_with_its_own_price(tmp_path: Path) -> None:
    old = replay(Path(__file__).parent / "data" / "epaxos-without-work.trace")
    assert (old.same, old.header.costs) == (True, Costs())
    Simulation("epaxos").run(PUTS, seconds=0.005, recorder=FileRecorder(tmp_path / "new"))
    new = replay(tmp_path / "new")
    assert (new.same, new.header.costs) == (True, DEFAULT)
