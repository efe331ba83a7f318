"""Whether a node is ready: whoever goes round and restarts nodes waits for it before the next one.

A node is ready when it has caught up and knows a leader; one without a vote, a spare, when it runs,
for nobody waits for it. That it has caught up is shown once in its
life, through the log, and whatever the protocol: its client asks for a command in a session that it
opens now. Nodes execute the log in order; so when that session stands in the table of this node's
own replica, the replica has executed all that was decided before this node began.

The command is none that any machine understands: every replica refuses it, and nothing changes.

Where single values are decided there is no log to catch up with, and a question would not be none:
it would be what is decided, once and for all. Such a node has caught up when it runs.
"""

import asyncio
import time
from typing import TYPE_CHECKING

from concur.effects import Ok, Outcome
from concur.serve.batch_pacer import Done

if TYPE_CHECKING:
    from concur.serve.server import Server

NO_COMMAND = b"\xc1"
"""The one byte that MessagePack never uses."""
ANSWER_S_MAX = 1.0
"""How long a question waits for a first answer; later ones find it."""
LOOK_S = 0.01
ASK_AGAIN_S = 5.0
"""After an answer that did not arrive at the replica: its session may have expired meanwhile."""


class Readiness:
    def __init__(self, server: "Server") -> None:
        self.server = server
        self.caught_up = not server.protocol.tags.log
        self._asked: asyncio.Future[Outcome] | None = None
        self._asked_s = 0.0

    async def why_not(self) -> str:
        """Return why the node is not ready, or "" if it is."""
        server = self.server
        if server.host.failed.done():
            return "it has stopped"
        node = server.host.places[server.config.node].node
        if (
            server.replica_status().recovering
        ):  # before the next test: it may not know the members yet
            why = "it recovers from the others"
            if node.began == "wiped" or server.peers.record.origin == "wiped":
                why = f"it was wiped, and {why}"
            return "; ".join(filter(None, (why, self._why_no_majority())))
        if node.id not in server.members:
            return ""
        # With quorums of other sizes, or without any, a minority may be enough to serve.
        protocol = server.protocol
        flexible = protocol.tags.ordering == "none" or protocol.get_params().get("phase2_quorum")
        why = ""
        if not self.caught_up:  # first, since a node that has just started is still connecting
            why = await self._catch_up()
            if not why:
                await self._await_cluster_id()
        if why := ("" if flexible else self._why_no_majority()) or why:
            return why
        status = server.replica_status()
        if status.catching_up:
            return "it fetches a snapshot"
        if server.protocol.tags.leader and status.leader == "":
            return "it knows no leader"
        return ""

    def _why_no_majority(self) -> str:
        """Name the members that cannot vote with this node, if the rest are no majority."""
        server, peers = self.server, self.server.peers
        down = {link.id for link in server.transport.links if link.state == "dialling"}
        lost = {peer for peer, theirs in peers.announced.items() if theirs.recovering}
        if server.replica_status().recovering:
            lost.add(server.config.node)
        members = server.members or server.everyone.members
        reasons = []
        for member in members:
            if member in down:
                reasons.append(f"{member} is unreachable")
            elif member in lost:
                reasons.append(f"{member} has lost its state")
            elif member in peers.conflicts:
                reasons.append(peers.conflicts[member])
        if 2 * len(reasons) < len(members):
            return ""
        why = f"the majority is lost: {', '.join(reasons)}"
        if lost.issuperset(members):
            why += "; if the cluster is new, move each node's storage away and start with --init"
        return why

    async def _await_cluster_id(self) -> None:
        """Give a new cluster a moment to store its ID. A node is ready without one, too."""
        peers = self.server.peers
        until_s = time.monotonic() + ANSWER_S_MAX
        while peers.expects_id() and time.monotonic() < until_s:
            await asyncio.sleep(LOOK_S)

    async def _catch_up(self) -> str:
        host = self.server.host
        asked = self._asked
        if asked is None or (asked.done() and time.monotonic() - self._asked_s > ASK_AGAIN_S):
            asked = self._asked = self._ask()
        if not asked.done():
            await asyncio.wait([asked], timeout=ANSWER_S_MAX)
        if not asked.done():
            return f"nothing that it asked was answered within {ANSWER_S_MAX:g} s"
        outcome = asked.result()
        if type(outcome) is not Ok:
            self._asked = None
            return f"what it asked was not done: {outcome.error}"  # type: ignore[union-attr]
        session = getattr(host.places[self.server.client].node, "session", "")
        place = host.places.get(self.server.config.node)
        while session and place is not None and session not in place.node.sessions.table:
            if time.monotonic() > self._asked_s + ANSWER_S_MAX:
                return "it has not executed yet all that there was when it began"
            await asyncio.sleep(LOOK_S)  # a follower hears of it with the next heartbeat
        self.caught_up = True
        return ""

    def _ask(self) -> "asyncio.Future[Outcome]":
        self._asked_s = time.monotonic()
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        tell: Done = done.set_result
        if self.server.redis is not None:  # they share a session, in which few may pass a late one
            pacer = self.server.redis.gateway.writes.pacer
            tell = pacer.track(tell)
            pacer.request_batch()  # none of those who wait leave with it
            done.add_done_callback(lambda _: pacer.request_batch())
        self.server.host.invoke(self.server.client, NO_COMMAND, tell)
        return done
