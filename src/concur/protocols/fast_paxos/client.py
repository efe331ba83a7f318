"""The Fast Paxos client, which sends each command to every acceptor and takes the first reply."""

from typing import TYPE_CHECKING

from concur.messages import Command
from concur.parts.client import Operation, ReadModeClient, Reply, Request

if TYPE_CHECKING:
    from concur.protocols.fast_paxos import FastPaxos  # noqa: F401 - named in quotes


class FastClient(ReadModeClient["FastPaxos"]):
    """The shared client, as a proposer. It need not know whether rounds are fast or classic.

    `leader` is the presumed coordinator, which serves the reads that bypass the log.
    """

    def _send(self, operation: Operation, to: str = "", timeouts: int = 0, hops: int = 0) -> None:
        super()._send(operation, to, timeouts, hops)
        if not operation.read:
            command = Command(operation.session, operation.seq, operation.body)
            first = self.address(to)
            rest = tuple([member for member in self.config.members if member != first])
            self.broadcast(rest, Request(command, operation.attempts > 0))

    def handle_reply(self, source: str, m: Reply) -> None:
        """Complete an operation. Any learner replies to a command, so only the reply to a read
        identifies the coordinator.
        """
        operation = self._find(m.session, m.seq)
        if operation is not None:
            super().handle_reply(source if operation.read else self.leader, m)
