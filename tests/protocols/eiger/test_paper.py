"""One test per claim of the Eiger paper and of the package's documentation."""

from concur import Simulation
from concur.effects import Definite
from concur.histories import check_transactions
from concur.parts.transactions.messages import Get, Prepare, Resolve
from concur.protocols.eiger import Eiger
from concur.protocols.eiger.messages import CommitWrites, Progress, Replicate, YesVote
from tests.protocols.eiger.helpers import locally, two_datacenters
from tests.protocols.transactions import Shards


def test_no_transaction_waits_for_another_region():
    run = Simulation(Eiger(), clients=3, network="wan-3").run(seconds=0.5, warmup_s=0.2)
    assert run.metrics_["commands"] > 50
    assert run.metrics_["latency_ms_p99"] < 5


def test_a_write_of_two_shards_takes_three_message_delays():
    shards = two_datacenters()
    write = shards.begin("c1", x=1, y=1)
    for _ in range(3):
        assert shards.outcome(write) is None
        shards.pass_on()
    assert shards.outcome(write) == ()


def test_the_client_relays_a_lost_vote():
    shards = two_datacenters()
    write = shards.begin("c1", x=1, y=1)
    late = shards.settle_without(YesVote)
    shards.wait(1.5)
    shards.give(late)
    assert (shards.outcome(write), shards.do("c2", "xy")) == ((), (1, 1))
    assert not shards.node("r1").votes


def test_a_coordinator_forgets_the_writes_of_a_crashed_client_that_no_cohort_has_prepared():
    shards = Shards(Eiger(), replicas=1)
    for value in range(3):
        shards.begin("c1", x=value, y=value)
    shards.settle_without(Prepare)
    shards.crash("c1")
    assert len(shards.node("r1").votes) == 3
    shards.wait(3)
    assert not shards.node("r1").votes
    assert shards.do("c2", "xy") == (None, None)


def test_a_replicated_write_becomes_visible_after_its_dependencies():
    shards = two_datacenters()
    cause = locally(shards, "c1", x=1)
    shards.do("c2", "x")
    shards.give(locally(shards, "c2", y=2))
    assert shards.do("c3", "xy") == (None, None)
    shards.give(cause)
    shards.settle_without(Progress)
    assert shards.do("c3", "xy") == (1, None)
    shards.wait(2)  # the lost Progress is asked for again
    assert shards.do("c3", "xy") == (1, 2)


def test_a_read_takes_a_second_round_if_the_intervals_do_not_overlap():
    shards = two_datacenters()
    read = shards.begin("c2", "xy")
    held = shards.take(Get, to="r1")
    shards.do("c1", x=1, y=1)
    shards.give(held)
    shards.settle()
    assert (shards.outcome(read), shards.rounds[-1]) == ((1, 1), 2)


def test_a_read_asks_the_coordinator_of_a_pending_write_in_a_third_round():
    shards = two_datacenters()
    shards.begin("c1", x=1, y=1)
    shards.settle_without((Resolve, Replicate))
    assert (shards.do("c2", "xy"), shards.rounds[-1], shards.now) == ((1, 1), 3, 0)


def test_a_read_does_not_wait_for_an_undecided_write_which_then_commits_later():
    shards = two_datacenters()
    shards.begin("c1", x=1, y=1)
    held = shards.settle_without(CommitWrites)
    shards.do("c2", x=2)
    assert (shards.do("c2", "xy"), shards.rounds[-1], shards.now) == ((2, None), 3, 0)
    shards.give(held)
    shards.settle()
    assert shards.do("c2", "xy") == shards.do("c3", "xy") == (1, 1)


def test_concurrent_writes_converge_and_the_outboxes_empty():
    shards = two_datacenters(versions_max=2)
    held = locally(shards, "c1", x=1, y=1) + locally(shards, "c3", y=2, x=2)
    shards.give(held)
    shards.settle()
    assert shards.do("c1", "xy") == shards.do("c3", "xy") in ((1, 1), (2, 2))
    assert not any(shards.node(server).outbox for server in shards.servers)
    assert len(shards.node("r1").versions["x"]) <= 2


def test_a_cohort_learns_the_outcome_after_its_client_and_coordinator_crashed():
    for lost, values in ((Resolve, (1, 1)), (CommitWrites, (None, None))):
        shards = two_datacenters()
        shards.begin("c1", x=1, y=1)
        shards.settle_without((lost, Replicate))
        shards.crash("c1")
        shards.crash("r1")
        shards.restart("r1")
        shards.wait(3)
        assert not shards.node("s1").prepared
        assert shards.do("c2", "xy") == shards.do("c3", "xy") == values


def test_a_datacenter_goes_on_alone_until_its_outbox_is_full():
    shards = two_datacenters(outbox_max=2, attempts_max=1)
    shards.crash("r2")
    outcomes = [shards.do("c1", x=value) for value in range(3)]
    assert outcomes[:2] == [(), ()]
    assert isinstance(outcomes[2], Definite)


def three_datacenters(**parameters):
    """Return a cluster with c1 at r1, c2 at r2, and c3 at r3, which is down."""
    shards = Shards(Eiger(**parameters), replicas=3)
    for client, server in zip(shards.clients, ("r1", "r2", "r3"), strict=True):
        shards.begin(client, "x")
        probe = shards.take(Get, to=server)
        shards.take()
        shards.give(probe)
        shards.settle()
    shards.crash("r3")
    return shards


def test_a_datacenter_catches_up_on_a_long_chain_of_dependencies_between_two_others():
    shards = three_datacenters(shards=1)
    for value in range(200):
        client = shards.clients[value % 2]
        shards.do(client, "x")
        shards.do(client, x=value)
    shards.restart("r3")
    shards.wait(3)
    assert shards.do("c3", "x") == (199,)


def test_a_sender_that_restarts_with_an_older_batch_still_repairs_a_lost_progress():
    shards = three_datacenters(batch_max=1)
    shards.do("c1", x=1)
    cause = locally(shards, "c1", y=2)
    shards.do("c1", x=3)
    shards.give(cause)
    shards.settle_without(Progress)
    shards.crash("r1")
    shards.restart("r1")
    shards.wait(3)
    assert shards.do("c2", "xy") == (3, 2)


def test_two_datacenters_can_see_independent_writes_in_opposite_orders():
    shards = two_datacenters()
    locally(shards, "c1", x=1)
    locally(shards, "c3", y=2)
    assert (shards.do("c2", "xy"), shards.do("c4", "xy")) == ((1, None), (None, 2))
    assert check_transactions(shards.history, consistency=Eiger.tags.consistency).valid is True
    assert check_transactions(shards.history, consistency="snapshot-isolation").valid is False
