"""Each transport orders packets as it claims, and runs with one are checked and replayed."""

import json
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from benchmarks.papers import homa as benchmark
from concur import Simulation
from concur.errors import BadInput
from concur.faults import Crash, Schedule
from concur.protocols import as_protocol
from concur.simulate.campaign import campaign
from concur.simulate.case import Case
from concur.simulate.costs import Costs, Gateway
from concur.simulate.networks import TRANSPORTS, Network, network
from concur.simulate.trace import read_header, replay
from concur.simulate.transports import GRANTED_MAX, Homa, Transport
from tests.cli.helpers import concur
from tests.mutants import transports as mutants

MB = 1_000_000
MB_US = 800  # the time that a megabyte takes on a port


class Rack:
    """Idle hosts. `arrived_us` has the time at which each named message was delivered."""

    def __init__(self, transport, hosts=4):
        self.world = benchmark.idle_world("homa" if callable(transport) else transport, hosts)
        if callable(transport):
            self.world.transport = transport(self.world)
        self.arrived_us = {}

    def send(self, name, source, target, size, at_us=0, stream=False):
        link = self.world.link(f"r{source}", f"r{target}", stream)
        self.world.transport.send(link, size, at_us * 1000, (self._deliver, name))

    def _deliver(self, name):
        assert name not in self.arrived_us
        self.arrived_us[name] = self.world.now / 1000

    def run(self):
        self.world.run(10**9)
        return self.arrived_us


def with_mutant(mutant):
    return pytest.mark.parametrize(("kind", "holds"), [(Homa, True), (mutant, False)])


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("size", [0, 100, 1501, MB])
def test_a_lone_message_has_the_whole_bandwidth(transport, size):
    rack = Rack(transport)
    rack.send("only", 1, 2, size)
    assert rack.run()["only"] == pytest.approx(benchmark.idle_latency_ns(size) / 1000, abs=0.01)


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("pairs", [((1, 2), (1, 3)), ((2, 1), (3, 1))], ids=["up", "down"])
def test_the_links_of_a_host_share_its_port(transport, pairs):
    rack = Rack(transport)
    for pair in pairs:
        rack.send(pair, *pair, MB)
    assert max(rack.run().values()) == pytest.approx(2 * MB_US, rel=0.02)


@pytest.mark.parametrize("port", ["up", "down"])
@pytest.mark.parametrize(
    ("transport", "expected_us"), [("stream", (320, 720)), ("fair", (120, 245)), ("homa", (80, 90))]
)
def test_a_short_message_waits_for_long_ones_in_order_in_turn_or_not(transport, expected_us, port):
    rack = Rack(transport)
    for peer, size, at_us in ((2, MB // 2, 0), (3, MB // 2, 0), (4, MB // 10, 200)):
        rack.send(peer, *((1, peer) if port == "up" else (peer, 1)), size, at_us)
    low, high = expected_us
    assert low < rack.run()[4] - 200 < high + 5


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_stream_link_keeps_its_order(transport):
    rack = Rack(transport)
    for size in (MB, 10, 20_000, 1):
        rack.send(size, 1, 2, size, stream=True)
    assert list(rack.run()) == [MB, 10, 20_000, 1]


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("stream", [False, True])
def test_a_partition_drops_queued_messages_and_frees_their_grants(transport, stream):
    rack = Rack(transport)
    rack.send("lost", 1, 2, MB, stream=stream)
    rack.world.at(100_000, rack.world.block, [("r1", "r2")])
    rack.world.at(200_000, rack.world.unblock, [("r1", "r2")])
    rack.world.at(300_000, lambda _: rack.send("later", 1, 2, 2 * MB, 300, stream=stream))
    assert list(rack.run()) == ["later"]
    assert not rack.world.transport.is_congested("r1", "r2", stream)


def test_a_crashed_host_sends_no_more():
    rack = Rack("fair")
    rack.world.start()
    rack.send("lost", 1, 2, MB)
    rack.world.at(100_000, rack.world.crash, "r1")
    assert rack.run() == {}


@with_mutant(mutants.RanksByTotalSize)
def test_homa_finishes_the_message_with_the_fewest_bytes_left(kind, holds):
    rack = Rack(kind)
    rack.send("long", 1, 3, MB)
    rack.send("shorter", 2, 3, MB // 2, at_us=700)
    assert (list(rack.run()) == ["long", "shorter"]) is holds


@with_mutant(mutants.GrantsOneMessage)
def test_a_receiver_does_not_idle_while_its_first_choice_is_busy(kind, holds):
    rack = Rack(kind)
    rack.send("first choice", 1, 3, MB)
    rack.send("keeps r1 busy", 1, 4, MB // 2, at_us=20)
    rack.send("second choice", 2, 3, 2 * MB)
    assert (rack.run()["second choice"] < 3.1 * MB_US) is holds


@with_mutant(mutants.LongCardQueue)
def test_a_short_message_overtakes_at_the_sender(kind, holds):
    rack = Rack(kind)
    rack.send("long", 1, 2, MB)
    rack.send("short", 1, 3, 100, at_us=100)
    assert (rack.run()["short"] < 110) is holds


def test_grants_bound_the_queue_of_a_receiver_with_many_senders():
    rack, queued = Rack("homa", hosts=21), []
    for source in range(2, 22):
        rack.send(source, source, 1, MB // 5)
    path = rack.world.transport._path(rack.world.link("r2", "r1", False))
    for at_us in range(1000, 3000, 100):  # after the bytes that need no grant
        rack.world.at(at_us * 1000, lambda _: queued.append(sum(p[3] for p in path.down.queue)))
    assert len(rack.run()) == 20
    assert 0 < max(queued) <= GRANTED_MAX * path.window_bytes


# --- with protocols -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "name",
    [
        "raft",
        *(
            pytest.param(name, marks=pytest.mark.long)
            for name in ("multi-paxos", "zab", "viewstamped-replication", "craq", "virtual-log")
        ),
    ],
)
def test_heartbeats_that_overtake_large_values_cause_no_election_and_few_resends(name):
    slow = Network(
        name="slow", regions=("a",), one_way_ns=((100_000,),), bandwidth_bytes_per_s=300_000,
        transport="homa",
    )  # fmt: skip
    protocol = as_protocol(f"{name}:retry_s=10,deadline_s=30")
    run = Simulation(protocol, clients=1, network=slow, record=False)
    run.run("uniform:reads=0,updates=1,value_bytes=200000", seconds=12)
    assert run.violations_ == ()
    assert run.coverage_.get("leader", 0) <= 1
    commands = len(run.samples_.latencies)
    assert commands >= 4
    assert run.world_.bytes_sent < 1.3 * 3 * 200_000 * (commands + 2)


def test_the_clients_of_a_gateway_use_the_transport():
    def world_after_run(where):
        run = Simulation(
            "raft", replicas=1, clients=8, network=where, costs=Costs(gateway=Gateway())
        )
        return run.run("uniform:reads=0,updates=1,value_bytes=100000", seconds=0.02).world_

    assert ("c1", "r1", True) in world_after_run("lan:transport=fair").transport._paths


@pytest.mark.long
@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("name", ["raft", "multi-paxos", "epaxos", "mu", "nopaxos"])
def test_a_campaign_is_clean(name, transport):
    options = {"workload": "uniform:value_bytes=4000,think_s=0.02", "clients": 3, "seconds": 4}
    found = campaign(name, range(3), faults="all", network=f"lan:transport={transport}", **options)
    assert found.violations == ()


@pytest.mark.long
@pytest.mark.parametrize("name", ["raft", "multi-paxos", "viewstamped-replication", "zab"])
def test_a_restarted_follower_catches_up_over_a_saturated_uplink(name):
    where = replace(network("lan:transport=stream"), bandwidth_bytes_per_s=2_500_000)
    faults = Schedule((Crash(at_s=2, for_s=0.5, host="follower-1"),), heal_at_s=3)
    simulation = Simulation(name, clients=16, network=where, check_every=0)
    executed = {}

    def record(world):
        executed.update({id: world.places[id].node.executed for id in ("r1", "r2", "r3")})

    with patch.object(Transport, "__init__", autospec=True, side_effect=watching(record, 9)):
        simulation.run("ycsb-a:value_bytes=20000", seconds=10, faults=faults, preload=False)
    assert min(executed.values()) > 0.7 * max(executed.values()), executed


def watching(record, at_s, create=Transport.__init__):
    """Return a constructor that also calls `record` at `at_s`, while the load is still running."""

    def init(transport, world):
        create(transport, world)
        world.at(at_s * 10**9, record, world)

    return init


# --- the option -----------------------------------------------------------------------------------


def test_a_trace_replays_with_its_transport(tmp_path):
    def record(*flags):
        trace = tmp_path / f"{len(flags)}.trace"
        words = "simulate raft --seconds 0.05 --clients 2 --workload uniform:value_bytes=9000"
        assert concur(*words.split(), "--trace", str(trace), *flags).exit_code == 0
        return trace

    plain, homa = record(), record("--transport", "homa")
    assert read_header(homa).network.transport == "homa"
    assert replay(homa).same
    assert b"transport" not in plain.read_bytes()
    assert plain.read_bytes().splitlines()[-1] != homa.read_bytes().splitlines()[-1]


@pytest.mark.parametrize(
    "command",
    ["compare raft", pytest.param("search abd --replicas 3 --store none", marks=pytest.mark.long)],
)
def test_a_report_names_the_transport(command):
    words = f"{command} --network wan-3 --seconds 2 --clients 1 --jobs 1 --transport fair --json"
    assert "wan-3:transport=fair" in json.dumps(json.loads(concur(*words.split()).stdout))


def test_the_command_that_reproduces_a_case_has_the_transport():
    where = network("wan-3", transport="homa")
    assert where == network("wan-3:transport=homa")
    assert "--network wan-3:transport=homa" in Case(protocol="raft", network=where).replay()


def test_an_unknown_transport_is_refused():
    with pytest.raises(BadInput, match="expected one of stream, fair, homa"):
        network("lan:transport=tcp")
    assert "--transport" in concur("simulate", "raft", "--transport", "").output


def test_a_real_cluster_refuses_a_transport_before_it_writes_anything(tmp_path):
    result = concur("up", "raft", "--network", "lan:transport=homa", "--dir", str(tmp_path / "c"))
    assert "only simulations have a transport" in result.output
    assert not (tmp_path / "c").exists()


def test_a_rehearsal_refuses_a_transport_before_the_search(monkeypatch):
    monkeypatch.delattr("concur.search.ProtocolSearch.fit")
    result = concur("search", "--transport", "fair", "--rehearse", "--store", "none")
    assert "only simulations have a transport" in result.output
