"""Give a machine's background task (`Machine.maintenance`) access to the node that it runs on."""

import asyncio
from typing import TYPE_CHECKING, Any

from concur.effects import Ok, Outcome
from concur.errors import CommandRefused, IndefiniteError
from concur.machines import Batch, MachineError

if TYPE_CHECKING:
    from concur.serve.server import Server

POLL_S = 0.05


class OwnNode:
    """Proposes commands through a server's client node, and reads its replica's state."""

    def __init__(self, server: "Server", batch: Batch[Any]) -> None:
        self._server, self._machine = server, batch.inner
        self.name = server.config.node
        self._submit = server.upgrades.submitter()

    async def propose(self, command: Any) -> Any:
        """Execute `command`, and return its result. Raises CommandRefused or IndefiniteError."""
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._submit(Batch.join([self._machine.encode(command)]), done.set_result)
        outcome = await asyncio.shield(done)
        if not isinstance(outcome, Ok):
            raise IndefiniteError(outcome.error)
        (data,) = Batch.split(outcome.result)
        if type(result := self._machine.decode_result(data)) is MachineError:
            raise CommandRefused(result)
        return result

    async def poll(self, command: Any, *, timeout_s: float) -> Any:
        """Return the first result of the read-only `command` other than None, or None in time."""
        loop = asyncio.get_running_loop()
        until_s = loop.time() + timeout_s
        while True:
            _, result = self._machine.apply(self._server.replica.machine_state, command)
            if result is not None or loop.time() >= until_s:
                return result
            await asyncio.sleep(POLL_S)
