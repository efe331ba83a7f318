"""Thrifty leaders: who is sent a proposal at once, and that all get everything, in order."""

import asyncio
from pathlib import Path

import pytest

from concur.base import Protocol
from concur.effects import Effect, Ok, Persist, Send
from concur.machines import machine
from concur.machines.kv import Put
from concur.protocols.multi_paxos import MultiPaxos
from concur.protocols.raft import Raft
from concur.serve.local import make
from concur.serve.thrifty import Thrift
from tests.serve.memory import GENEROUS_S, Cluster
from tests.serve.test_host import Told

PEERS = ("r2", "r3", "r4", "r5")
RECORD = Persist(())


def sends(what: str, *to: str) -> list[Effect]:
    return [Send(one, Told(what), "") for one in to]


@pytest.mark.parametrize("slow", [False, True], ids=["silent", "slow"])
def test_those_who_answer_in_time_are_asked_first_and_the_others_get_all_together(
    slow: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("concur.serve.thrifty.monotonic", lambda: 0.0)

    async def main() -> None:
        sent: list[Send] = []
        flushed = asyncio.Event()
        thrift = Thrift(PEERS, 0.0, sent.append, flushed.set)
        for what in "ab":
            left = thrift.spare([*sends(what, *PEERS, "c1"), RECORD])
            assert left == [*sends(what, "r2", "r3", "c1"), RECORD]
        thrift.hear("r3")
        monkeypatch.setattr("concur.serve.thrifty.monotonic", lambda: 1.0)
        if slow:
            thrift.hear("r2")
        assert sent == []
        await asyncio.wait_for(flushed.wait(), GENEROUS_S)
        assert sent == [Send(to, Told(what), "") for to in ("r4", "r5") for what in "ab"]
        assert thrift.spare([*sends("c", *PEERS), RECORD]) == [*sends("c", "r3", "r4"), RECORD]

    asyncio.run(main())


def test_who_is_late_is_passed_over_even_if_heartbeats_always_come_before_the_timer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        monkeypatch.setattr("concur.serve.thrifty.monotonic", lambda: 0.0)
        thrift = Thrift(("r2", "r3"), GENEROUS_S, print, print)
        assert thrift.spare([*sends("a", "r2", "r3"), RECORD]) == [*sends("a", "r2"), RECORD]
        monkeypatch.setattr("concur.serve.thrifty.monotonic", lambda: GENEROUS_S / 2)
        thrift.catch_up("r3")
        assert thrift.spare([*sends("b", "r2", "r3"), RECORD]) == [*sends("b", "r3"), RECORD]

    asyncio.run(main())


def test_only_proposals_to_several_wait() -> None:
    thrift = Thrift(PEERS, 1.0, print, print)
    heartbeats, votes = sends("beat", *PEERS), [RECORD, *sends("vote for me", *PEERS)]
    for effects in (heartbeats, votes, [*sends("a", "r2", "r2"), RECORD]):
        assert thrift.spare(effects) == effects
    assert not thrift.waiting


def test_a_heartbeat_takes_along_what_waits_and_a_follower_that_is_gone_holds_nothing_up() -> None:
    async def main() -> None:
        cluster = Cluster(
            Raft(election_timeout_s=(1.0, 2.0)), machine("kv"), thrifty_s=10 * GENEROUS_S
        )
        await cluster.ask(0, Put("x", 0))
        leader = next(at for at, host in enumerate(cluster.hosts) if host.counters["leader"])
        thrift = cluster.hosts[leader].places[f"r{leader + 1}"].thrift
        assert thrift is not None
        while not thrift.waiting:
            await cluster.ask(leader, Put("x", 1))
        (spared,) = thrift.waiting
        (asked,) = {0, 1, 2} - {leader, int(spared[1:]) - 1}
        cluster.kill(asked)
        assert type(await cluster.ask(leader, Put("x", 2))) is Ok
        assert spared not in thrift.waiting
        cluster.stop()

    asyncio.run(asyncio.wait_for(main(), GENEROUS_S))


def test_a_local_cluster_is_thrifty_only_where_any_majority_is_a_quorum(tmp_path: Path) -> None:
    def thrifty(folder: str, protocol: Protocol, spares: int = 0) -> bool:
        return make(tmp_path / folder, protocol, 3, "kv", 0, spares)[0].thrifty_s > 0

    assert thrifty("plain", MultiPaxos())
    assert not thrifty("all must vote", MultiPaxos(phase2_quorum=3))
    assert not thrifty("so they must here", MultiPaxos(phase1_quorum=1))
    assert not thrifty("learners", Raft(), spares=1)
