"""Steered schedules, and the faults that they are made of: by role, and triggered by an event."""

import pytest

from concur.errors import BadInput
from concur.faults.catalogue import Crash, MembershipChange, Triggered, Wipe, without_hosts
from concur.faults.episodes import EPISODES
from concur.faults.schedule import Schedule, read_schedule
from concur.protocols.raft import Raft
from concur.simulate.simulation import Simulation
from tests.cli.helpers import concur_json, refused
from tests.faults.helpers import draw

QUICK = Raft(heartbeat_s=0.02, election_timeout_s=(0.1, 0.2), retry_s=0.05)


def run(*faults, seconds=1.0, heal_at_s=0.9):
    simulation = Simulation(QUICK, clients=1, seed=1)
    simulation.run("mixed:think_s=0.05", faults=Schedule(faults, heal_at_s), seconds=seconds)
    assert simulation.violations_ == ()
    return simulation


def incarnations(simulation):
    return [simulation.world_.places[name].incarnation for name in ("r1", "r2", "r3")]


def test_followers_are_numbered_without_the_leader():
    assert incarnations(run(Crash(at_s=0.2, for_s=0.01, host="follower-2"))) == [1, 1, 2]
    with pytest.raises(BadInput, match="no host 'follower-3'"):
        run(Crash(at_s=0.2, host="follower-3"))


def test_a_membership_change_can_name_members_by_role():
    done = run(MembershipChange(at_s=0.2, members=("leader", "follower-2")))
    assert done.world_.places["r1"].node.configuration.voters == ("r1", "r3")


def test_a_trigger_hits_only_the_first_server_that_reports_its_event():
    done = run(Triggered(at_s=0.0, on="leader", action="crash", hold_s=0.3))
    assert incarnations(done) == [2, 1, 1]
    assert done.coverage_["leader"] == 2


def test_an_isolated_candidate_is_cut_off_before_its_requests_leave():
    done = run(Triggered(at_s=0.0, on="campaign", action="isolate"))
    assert done.coverage_["leader"] == 1
    assert done.world_.leader != "r1"
    assert done.world_.places["r1"].node.committed > 0, "healing ends the isolation"


def test_a_trigger_does_nothing_once_it_has_ended():
    late = Triggered(at_s=0.0, for_s=0.1, on="leader", action="crash", after_s=0.2)
    early = Triggered(at_s=0.3, for_s=0.1, on="leader", action="pause")
    done = run(late, early, Crash(at_s=0.5, for_s=0.3, host="leader"))
    assert done.coverage_["crashes"] == 1
    assert "pauses" not in done.coverage_


def test_a_trigger_survives_a_smaller_world():
    fault = Triggered(at_s=1.0, on="leader", action="isolate", beside=("r4", "c2"))
    assert without_hosts(fault, ["c2"]).beside == ("r4",)


@pytest.mark.parametrize("name", EPISODES)
def test_a_steered_schedule_is_valid_and_survives_a_file(name, tmp_path):
    world = {"protocol": Raft(), "spares": 2}
    for seed in range(10):
        drawn = draw(f"steered:{name}", seed, **world)
        assert drawn.faults
        assert draw(drawn, **world) == drawn
    (tmp_path / "s.json").write_text(drawn.to_json())
    assert read_schedule(tmp_path / "s.json") == drawn


def test_what_stays_down_leaves_a_quorum_of_every_set_of_members():
    schedules = [draw("steered", seed, Raft(), spares=2) for seed in range(200)]
    cores = [drawn for drawn in schedules if drawn.core]
    assert len(cores) > 20
    for drawn in cores:
        assert 5 - len(drawn.core) <= drawn.tolerance(Raft(), 3)
        assert not any(isinstance(f, Wipe) and f.host in drawn.core for f in drawn.faults)


def test_an_episode_that_is_unknown_or_impossible_is_rejected():
    assert "expected steered, steered:" in refused("simulate", "raft", "--faults", "steered:storm")
    line = refused("simulate", "multi-paxos", "--faults", "steered:inherited-change")
    assert "cannot have inherited-change: its members never change" in line


@pytest.mark.parametrize(
    ("text", "message"),
    [('{"faults": ' + "[" * 100_000, "nested too deeply"), (" " * (17 << 20), "too large")],
    ids=["deep", "large"],
)
def test_a_schedule_file_is_read_within_limits(text, message, tmp_path):
    (tmp_path / "s.json").write_text(text)
    with pytest.raises(BadInput, match=message):
        read_schedule(tmp_path / "s.json")


@pytest.mark.parametrize(("protocol", "host"), [("raft", "o1"), ("nopaxos", "s1")])
def test_a_schedule_file_may_name_every_host_of_the_run(protocol, host, tmp_path):
    path, trace = tmp_path / "s.json", tmp_path / "run.trace"
    words = ("simulate", protocol, "--seconds", "0.05", "--clients", "1", "--faults", str(path))
    path.write_text(Schedule((Crash(at_s=0.01, host=host),), 0.02).to_json())
    assert concur_json(*words)["coverage"]["fault: Crash"] == 1
    path.write_text(Schedule((Crash(at_s=0.01, host="r9"),), 0.02).to_json())
    assert "no host 'r9'" in refused(*words, "--trace", str(trace))
    assert list(tmp_path.iterdir()) == [path]


def test_a_schedule_file_may_start_with_a_byte_order_mark(tmp_path):
    (tmp_path / "s.json").write_text(Schedule(heal_at_s=2.0).to_json(), encoding="utf-8-sig")
    assert read_schedule(tmp_path / "s.json").heal_at_s == 2.0
