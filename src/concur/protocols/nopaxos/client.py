"""The client, which sends to the sequencer and counts the replies itself."""

from typing import TYPE_CHECKING

from concur.node import on
from concur.parts.client import Client, Operation, Overloaded, Reply
from concur.protocols.nopaxos.messages import RequestReply
from concur.quorums import majority
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.nopaxos import NOPaxos  # noqa: F401


class NOPaxosClient(Client["NOPaxos"]):
    """`replies` are the newest of each replica, for each command that is under way."""

    replies: Map[tuple[str, int], Map[str, RequestReply]] = Map()

    def reads_bypass_log(self) -> bool:
        return False  # a read is ordered as any command, and takes one round trip as it is

    def address(self, to: str) -> str:
        return self.config.role("sequencer")[0]

    @on(RequestReply, paper="normal operation")
    def handle_request_reply(self, source: str, m: RequestReply) -> None:
        members, key = self.config.members, (m.session, m.seq)
        if source not in members or self._find(*key) is None:
            return
        replies = keep_newest(self.replies.get(key, Map()), source, m)
        self.replies = self.replies.put(key, replies)
        leader_reply = committed_reply(replies, m, members)
        if leader_reply is not None:
            self.handle_reply(source, Reply(*key, leader_reply.result))

    def handle_overloaded(self, source: str, m: Overloaded) -> None:
        """The leader says so, who was not asked directly."""
        operation = self._find(m.session, m.seq)
        if operation is not None:
            self._wait(operation, self.jitter(self.params.retry_s / 2, self.params.retry_s))

    def _remove(self, operation: Operation) -> None:
        self.replies = self.replies.discard((operation.session, operation.seq))
        super()._remove(operation)


def keep_newest(
    replies: Map[str, RequestReply], source: str, m: RequestReply
) -> Map[str, RequestReply]:
    """The newest reply of each replica, now that `m` has come from `source`."""
    known = replies.get(source)
    return (
        replies if known and (known.view, known.slot) > (m.view, m.slot) else replies.put(source, m)
    )


def committed_reply(
    replies: Map[str, RequestReply], m: RequestReply, members: tuple[str, ...]
) -> RequestReply | None:
    """The leader's reply, if a quorum, the leader among it, has the command where `m` has it.

    concur.parts.incarnations says why not every reply is worth something.
    """
    leader_reply = replies.get(members[m.view.leader % len(members)])
    if leader_reply is None or (leader_reply.view, leader_reply.slot) != (m.view, m.slot):
        return None
    same = tuple(
        replica
        for replica, reply in replies.items()
        if (reply.view, reply.slot) == (leader_reply.view, leader_reply.slot)
        and reply.born >= leader_reply.reborn.get(replica, 0)
    )
    return leader_reply if majority(members).is_phase2(same) else None
