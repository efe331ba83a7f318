"""Move leadership back to the node that the configuration names as `preferred_leader`.

That node acts once it is ready and has followed one leader for a whole check interval. It asks
through its operator if the protocol has one, and otherwise tells its own replica to claim
leadership. A change of leader pauses requests briefly, so repeated attempts back off.
"""

import asyncio

from concur._internal.loggers import get_logger
from concur.parts.membership import ClaimLeadership, Order, TransferLeadership
from concur.serve.interfaces import Monitored
from concur.serve.ops.readiness import Readiness

log = get_logger("concur.serve")

CHECK_S = 0.5
BACK_OFF_S_MAX = 60.0


async def keep_leadership(server: Monitored) -> None:
    """Run on the preferred leader until cancelled."""
    node, readiness = server.config.node, Readiness(server)
    followed, back_off_s = "", CHECK_S
    while True:
        await asyncio.sleep(CHECK_S)
        status, before = server.replica_status(), followed
        followed = status.leader or ""
        if status.leads:
            back_off_s = max(back_off_s - CHECK_S, CHECK_S)
        elif followed and followed == before and not await readiness.why_not():
            if node in server.topology.universe and node not in status.members:
                continue  # it has no vote at present
            log.info("%s: is the preferred leader, and takes over from %s", node, followed)
            if server.handles(TransferLeadership):
                await server.order(Order(leader=node))
            else:
                server.host.receive(node, node, "", ClaimLeadership())
            await asyncio.sleep(back_off_s)
            back_off_s = min(2 * back_off_s, BACK_OFF_S_MAX)
