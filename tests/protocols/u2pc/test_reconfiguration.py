"""One test per claim about removing replicas and admitting them again."""

import pytest

from concur import BadInput, Simulation
from concur.effects import Indefinite
from concur.faults.lasting import LASTING
from concur.messages import encode
from concur.parts.transactions.messages import Get, Prepare, Resolve, Status
from concur.protocols.u2pc import U2PC
from concur.protocols.u2pc.messages import Copy, Fetch, Ping, Propose, Vote, is_member
from tests.mutants.transactions import WIPED, StaleProposer, UnconfirmedReads
from tests.protocols.lasting import PAUSE_MAX_S, matrix, pause_s
from tests.protocols.transactions import Shards
from tests.protocols.u2pc.helpers import refused_by_r1_only, wipe


def members(shards, replica):
    """Return the members of the first shard, as `replica` knows them."""
    node = shards.node(replica)
    return [one for one in node.groups[0] if is_member(node.epoch, one)]


def tables(shards, replica):
    node = shards.node(replica)
    return node.versions, node.prepared, node.records


def settle_apart(shards, *hosts):
    """Deliver all messages, but lose those to `hosts`."""
    while shards.in_flight:
        packet = shards.in_flight[0]
        shards.drop(packet) if packet.to in hosts else shards.deliver(packet)


def suspect(shards, by):
    shards.fire(shards.slots[by], ("", "suspect"))


def without_r1(shards):
    """Let r2 remove r1, which keeps running and does not hear of it."""
    suspect(shards, "r2")
    settle_apart(shards, "r1")
    assert (members(shards, "r1"), members(shards, "r2")) == (["r1", "r2"], ["r2"])


@pytest.mark.parametrize(("replicas", "dead"), [(2, ["r1"]), (2, ["r2"]), (3, ["r1", "r3"])])
def test_f_plus_one_replicas_go_on_after_f_have_died(replicas, dead):
    shards = Shards(U2PC(members_min=1), replicas)
    shards.do("c1", "x", x=1)
    for replica in dead:
        shards.crash(replica)
    assert shards.do("c1", "x", x=2, y=2) == (1,)
    assert shards.do("c2", "xy") == (2, 2)


def test_a_shard_never_shrinks_below_members_min():
    shards = Shards(U2PC(shards=1), 3)
    shards.crash("r2")
    assert shards.do("c1", x=1) == ()
    shards.crash("r3")
    assert isinstance(shards.do("c1", x=2), Indefinite)
    assert members(shards, "r1") == ["r1", "r3"]
    shards.restart("r2")
    assert shards.do("c2", x=3) == ()
    assert members(shards, "r1") == ["r1", "r2"]


def test_a_removed_replica_that_still_runs_serves_no_stale_read():
    def read_at_r1(protocol):
        shards = Shards(protocol)
        shards.do("c1", x=1)
        shards.do("c1", "x")
        without_r1(shards)
        write = shards.begin("c2", x=2)
        settle_apart(shards, "r1")
        assert shards.outcome(write) == ()
        read = shards.begin("c1", "x")
        shards.pass_on(Get, to="r1")
        shards.settle()
        return shards.outcome(read)

    assert (read_at_r1(U2PC()), read_at_r1(UnconfirmedReads())) == ((2,), (1,))


def test_the_lock_of_a_removed_replica_does_not_count():
    shards = Shards(U2PC())
    without_r1(shards)
    op = shards.begin("c1", x=1)
    shards.pass_on(Prepare)
    shards.pass_on(Status, source="r1")
    assert shards.outcome(op) is None
    shards.pass_on(Status, source="r2")
    assert shards.outcome(op) == ()


def test_the_refusal_of_a_removed_replica_does_not_count():
    shards, op = refused_by_r1_only(U2PC())
    late = shards.take()
    without_r1(shards)
    shards.give(late)
    shards.settle()
    assert (shards.outcome(op), shards.count["aborted"]) == ((), 0)


def test_a_removed_replica_reports_no_abort_of_a_commit_that_it_missed():
    shards = Shards(U2PC())
    without_r1(shards)
    shards.begin("c1", x=1)
    shards.take(to="r1")
    (resolve,) = shards.settle_without(Resolve)
    resolve.to = "r1"  # as from a replica of another shard that knows only the first epoch
    shards.give([resolve])
    assert [packet.message.state for packet in shards.take(Status)] == ["committed"]


def test_recovery_finishes_a_commit_whose_client_and_one_replica_of_each_shard_died():
    shards = Shards(U2PC())
    op = shards.begin("c1", x=1, y=1)
    shards.settle_without(Resolve)
    assert shards.outcome(op) == ()
    for host in ("c1", "r1", "s2"):
        shards.crash(host)
    assert shards.do("c2", "xy") == (1, 1)


def test_recovery_aborts_what_only_a_removed_replica_had_locked():
    shards = Shards(U2PC())
    shards.begin("c1", x=1, y=1)
    shards.take(Prepare, to="r2")
    shards.settle()
    shards.crash("c1")
    without_r1(shards)
    assert shards.do("c2", "xy") == (None, None)


def test_of_two_replicas_that_suspect_each_other_only_one_goes_on():
    def views(protocol):
        shards = Shards(protocol)
        without_r1(shards)
        for _ in range(2):  # its first ballot is too low
            suspect(shards, "r1")
            settle_apart(shards, "r2")
        return members(shards, "r1"), members(shards, "r2")

    assert (views(U2PC()), views(StaleProposer())) == ((["r2"], ["r2"]), (["r1"], ["r2"]))


def test_a_client_finds_a_shard_whose_known_members_are_all_dead():
    shards = Shards(U2PC())
    shards.crash("r1")
    assert shards.do("c1", x=1) == ()
    shards.restart("r1")
    shards.wait(1)
    shards.crash("r2")
    assert shards.do("c1", "x") == (1,)


@pytest.mark.parametrize("wiped", [False, True])
def test_a_replica_rejoins_in_bounded_chunks_while_its_shard_commits(wiped):
    shards = Shards(U2PC(shards=1, chunk_bytes_max=200))
    shards.do("c1", x=0)
    shards.crash("r1", wiped=wiped)
    shards.do("c1", **{f"k{number}": "v" * 50 for number in range(40)})
    shards.restart("r1", kind="wiped" if wiped else "restart")
    sizes, commits = [], 0
    while chunks := shards.settle_without(Copy):
        sizes += [len(encode(chunk.message)) for chunk in chunks]
        if members(shards, "r2") == ["r2"]:
            op = shards.begin("c1", x=len(sizes))
            chunks += shards.settle_without(Copy)
            commits += shards.outcome(op) == ()
        shards.give(chunks)
    assert (commits >= 20, max(sizes) < 300) == (True, True)
    assert tables(shards, "r1") == tables(shards, "r2")
    shards.crash("r2")
    assert shards.do("c2", ("x", "k39")) == (commits, "v" * 50)


@pytest.mark.parametrize("restarted", ["r1", "r2"])
def test_a_copy_starts_again_if_either_end_restarts(restarted):
    shards = Shards(U2PC(shards=1, chunk_bytes_max=1))
    shards.do("c1", a=1, b=1, c=1, d=1)
    wipe(shards, "r1")
    for _ in range(2):
        shards.give(shards.settle_without(Copy))
    late = shards.settle_without(Copy)
    shards.crash(restarted)
    shards.restart(restarted)
    shards.give(late)
    shards.wait(0.3)
    assert not shards.node("r1").recovering
    assert tables(shards, "r1") == tables(shards, "r2")


def test_a_transaction_that_meets_a_joining_member_goes_on_without_a_timeout():
    shards = Shards(U2PC())
    wipe(shards, "r1")
    while not shards.node("r2").epoch:
        shards.deliver(shards.in_flight[0])
    op = shards.begin("c1", x=1)
    held = shards.settle_without(Fetch)
    assert shards.outcome(op) is None
    shards.give(held)
    shards.settle()
    assert shards.outcome(op) == ()


def test_a_shard_that_lost_its_last_member_stops_and_does_not_use_a_stale_copy():
    shards = Shards(U2PC(shards=1))
    shards.crash("r1")
    assert shards.do("c1", x=1) == ()
    wipe(shards, "r2")
    shards.restart("r1")
    assert "deadline passed" in shards.do("c2", "x").error


def test_transactions_need_no_master_but_a_removal_needs_a_majority():
    shards = Shards(U2PC(shards=1))
    shards.crash("m1")
    shards.crash("m2")
    assert shards.do("c1", x=1) == ()
    shards.crash("r1")
    assert isinstance(shards.do("c1", x=2), Indefinite)
    shards.restart("m2")
    assert shards.do("c2", "x") == (2,)


def test_a_configuration_survives_the_loss_of_every_masters_disk_in_turn():
    shards = Shards(U2PC())
    without_r1(shards)
    for master in ("m1", "m2", "m3"):
        wipe(shards, master)
        shards.settle()
    for _ in range(2):
        suspect(shards, "r1")
        settle_apart(shards, "r2")
    assert members(shards, "r1") == ["r2"]


def test_a_vote_that_a_master_lost_with_its_disk_does_not_count():
    shards = Shards(U2PC())
    suspect(shards, "r2")
    shards.take(Ping)
    shards.pass_on(Propose)
    shards.pass_on(Vote)
    shards.pass_on(Propose, to="m1")
    shards.pass_on(Vote)
    late = shards.take(Propose, to="m2")
    shards.take()
    wipe(shards, "m1")
    shards.settle()
    shards.give(late)
    shards.settle()
    assert members(shards, "r2") == ["r1", "r2"]


def test_a_replica_that_keeps_losing_its_disk_is_admitted_ever_more_seldom():
    shards = Shards(U2PC(shards=1))
    for _ in range(40):
        wipe(shards, "r1")
        shards.wait(0.25)
    assert 2 <= shards.count["recovered"] <= 4


def test_two_permanent_members_survive_losing_their_disks_in_turn():
    run = Simulation(U2PC(shards=1, members_min=2, retry_s=0.01, heartbeat_s=0.005), replicas=2)
    run.run("transactions:keys=4,think_s=0.01", faults=WIPED, seconds=0.3)
    assert (run.verdict_.valid, run.violations_) == (True, ())
    assert run.coverage_["wiped replicas recovered"] >= 2


def test_the_declared_tolerance_follows_from_members_min():
    assert [U2PC().crash_tolerance(count) for count in (1, 2, 3, 4, 5)] == [0, 0, 1, 1, 2]
    assert (U2PC().wipe_tolerance(2), U2PC(members_min=2).wipe_tolerance(2)) == (0, 1)
    with pytest.raises(BadInput, match="members_min 3, expected at most the 2 replicas"):
        U2PC(members_min=3).validate(2)


class OneFailure(U2PC):
    """Admits one lasting fault on two replicas. That holds if no other fault precedes it."""

    def crash_tolerance(self, replicas):
        return 1


@pytest.mark.long
@pytest.mark.parametrize("kind", LASTING)
def test_two_replicas_survive_one_that_is_sick_for_good(kind):
    protocol = OneFailure()
    for fault in matrix(protocol, 2, kind):
        assert pause_s(protocol, 2, fault) < PAUSE_MAX_S, fault


def test_a_replica_that_keeps_restarting_is_removed_although_it_answers_pings():
    fault = next(each for each in matrix(U2PC(), 3, "crash-looping") if each.gap_s == 0.05)
    assert pause_s(U2PC(), 3, fault) < PAUSE_MAX_S
