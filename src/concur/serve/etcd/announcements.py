"""Have the leader announce its commits to the nodes whose clients are waiting for them.

Watches and long lists are served from a node's own replica. A follower normally learns of a commit
with the next proposal or heartbeat, and under thrifty sending may get the entry itself that late.
A node with watchers, or with a list that waits, therefore subscribes at all its peers. Whichever of
them leads then gives its replica an `AnnounceCommit` when the store changes. It does so even if a
proposal follows, because thrifty sending may hold that back too.

This only shortens delays. If a subscription is lost, or the leader has no etcd gateway, or the
protocol does not handle the message, the next heartbeat brings the commit.
"""

import asyncio
import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from concur.machines.coordination import State
from concur.parts.leader_liveness import AnnounceCommit
from concur.serve.etcd.members import ClientUrls

if TYPE_CHECKING:
    from concur.serve.server import Server

SUBSCRIBE = b"subscribe"
"""The frame that subscribes its sender for `VALID_S`."""
VALID_S, RENEW_S = 2.0, 0.5
PAUSE_S, PAUSE_S_MAX = 0.001, 0.01
"""The pause after an announcement: `PAUSE_S` for each revision that it covered, up to a maximum.

An occasional write is thus announced at once, and heavy load costs 100 announcements a second.
"""


class Announcements:
    """One node's subscription, and those of its peers."""

    def __init__(self, server: "Server", state: Callable[[], State]) -> None:
        self._server, self._state, self._name = server, state, server.config.node
        self._loop = asyncio.get_running_loop()
        self._supported = server.handles(AnnounceCommit)
        self.subscribers: dict[str, float] = {}
        """The time at which each peer's subscription expires."""
        self._renew_s = -math.inf
        self._announced = 0, 0  # the revision, and that of the last compaction
        self._pause: asyncio.TimerHandle | None = None

    def stop(self) -> None:
        if self._pause is not None:
            self._pause.cancel()
        self.subscribers.clear()

    def subscribe(self) -> None:
        """Ask for announcements, unless this node has just done so."""
        server, now_s = self._server, self._loop.time()
        if self._supported and now_s >= self._renew_s:
            self._renew_s, route = now_s + RENEW_S, server.config.group + ClientUrls.route
            for peer in server.nodes:
                if peer != self._name and server.transport.reaches(peer):
                    server.transport.send(route, self._name, peer, "", SUBSCRIBE)
            server.transport.flush()

    def on_subscribe(self, peer: str) -> None:
        """Start or renew the subscription of `peer`. A new one may be waiting for a commit."""
        if self._supported and peer in self._server.nodes:
            now_s = self._loop.time()
            if self.subscribers.get(peer, -math.inf) < now_s:
                self._announce((peer,))
            self.subscribers[peer] = now_s + VALID_S

    def on_progress(self) -> None:
        """Announce what has changed in the store, now or when the pause ends."""
        if not self.subscribers or self._pause is not None:
            return
        state, before = self._state(), self._announced
        self._announced = state.revision, state.history.compacted
        if self._announced == before:
            return
        now_s = self._loop.time()
        self.subscribers = {peer: s for peer, s in self.subscribers.items() if s >= now_s}
        if self.subscribers and self._announce(tuple(self.subscribers)):
            pause_s = min(PAUSE_S * max(1, state.revision - before[0]), PAUSE_S_MAX)
            self._pause = self._loop.call_later(pause_s, self._end_pause)

    def _end_pause(self) -> None:
        self._pause = None
        self.on_progress()

    def _announce(self, peers: tuple[str, ...]) -> bool:
        """Have the replica send its commit index to `peers` if it leads, and return whether so."""
        leads = self._server.replica.replica_status().leader == self._name
        if leads:
            self._server.host.receive(self._name, self._name, "", AnnounceCommit(peers))
        return leads
