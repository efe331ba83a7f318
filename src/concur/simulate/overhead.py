"""Estimate what Concur's real servers and clients send beyond the simulated messages.

At a light load this is most of the traffic. The sizes are those that a rehearsal's relays count;
`tests/rehearsal/test_products.py` fails if the servers drift from them.
"""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import permutations, product
from typing import TYPE_CHECKING

from concur.effects import Multicast, Send
from concur.messages import encode

if TYPE_CHECKING:
    from concur.simulate.hosts import NodeSlot
    from concur.simulate.world import World

SAMPLE_MAX = 3000
"""The number of messages between sites in which commands are counted."""
SESSION = re.compile(rb"[\xa4-\xbf]c\d+-\d")
COMMAND_BYTES, RESULT_BYTES, GATEWAY_BYTES = 39, 27, 9
"""A real session has a longer name, and a Python client adds a tick to each command."""
PING_BYTES = 21
GOSSIP_BYTES, GOSSIP_BYTES_PER_NODE, GOSSIP_MESSAGES = 145, 42, 6
"""Each second, from server to server: pings, clocks, addresses and releases."""
LINEAGE_BYTES, LINEAGE_PER_S_MAX = 78, 10
"""A server reports its syncs once a second, and more often while it writes."""


class Overhead:
    """Samples the messages of `world` from now on."""

    def __init__(self, world: "World") -> None:
        self._world, self._next, self._syncs = world, world.on_transmit, world.count["syncs"]
        self._extra: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
        self._left = SAMPLE_MAX
        self._clients = {world.places[id].host.name for id in world.config.role("client")}
        if len(world.network.regions) > 1:
            world.on_transmit = self._sample

    def _sample(
        self, slot: "NodeSlot", to: str, sent: Send | Multicast, size: int, at: int
    ) -> None:
        world, target = self._world, self._world.places.get(to.partition("/")[0])
        if not self._left and world.on_transmit == self._sample:
            world.on_transmit = self._next
        elif self._left and target and target.host.region != slot.host.region:
            each = RESULT_BYTES if target.host.name in self._clients else COMMAND_BYTES
            commands = len(SESSION.findall(encode(sent.message)))
            extra = commands * (GATEWAY_BYTES if world.serving else each)
            self._extra[slot.host.region, target.host.region].append(extra)
            self._left -= 1
        if self._next is not None:
            self._next(slot, to, sent, size, at)

    def add_to(
        self, sizes: Counter[tuple[str, str]], messages: Counter[tuple[str, str]], span_s: float
    ) -> None:
        """Add the overhead of `span_s` seconds to the totals of each pair of sites."""
        for pair, extra in self._extra.items():
            sizes[pair] += messages[pair] * sum(extra) // len(extra)
        for pair, bytes_per_s, per_s in self._background(span_s):
            sizes[pair] += round(bytes_per_s * span_s)
            messages[pair] += round(per_s * span_s)

    def _background(self, span_s: float) -> Iterator[tuple[tuple[str, str], float, float]]:
        world = self._world
        servers = [world.region_of(host) for host in world.replica_hosts if world.is_up(host)]
        syncs_per_s = (world.count["syncs"] - self._syncs) / span_s / max(len(servers), 1)
        reports = 1 - (LINEAGE_PER_S_MAX - 1) * math.expm1(-syncs_per_s / LINEAGE_PER_S_MAX)
        gossip = GOSSIP_BYTES + GOSSIP_BYTES_PER_NODE * len(servers)
        for one, other in permutations(servers, 2):
            yield (one, other), gossip + LINEAGE_BYTES * reports, GOSSIP_MESSAGES + reports
        for pair in product(servers, () if world.serving else map(world.region_of, self._clients)):
            yield from ((pair, PING_BYTES, 1), (pair[::-1], PING_BYTES, 1))
