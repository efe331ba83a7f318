"""Thrifty leaders: a proposal leaves at once for a majority, and for the others a moment later.

    Moraru, Andersen, Kaminsky: There is more consensus in egalitarian parliaments, SOSP 2013

A majority is all that a command waits for. The other followers get several proposals together, and
take them with one wake-up and one sync. That pays where nodes share cores or a disk. It does not
where some are much further away than others, for the same are asked first as long as they answer
within that moment. One who does not, being down or standing still, goes to the end of the line.

No protocol knows of it, nor needs to: messages are late, in order, as on any network. If those who
were asked first are no quorum after all (learners, flexible quorums), it costs that moment.
"""

import asyncio
from collections.abc import Callable

from concur.effects import Effect, Persist, Send


class Thrift:
    """Holds proposals of one replica back for `wait_s` at the most. `send` lets one go to a peer,
    `flush` writes what was let go."""

    def __init__(
        self,
        peers: tuple[str, ...],
        wait_s: float,
        send: Callable[[Send], None],
        flush: Callable[[], None],
    ) -> None:
        self.waiting: dict[str, list[Send]] = {}
        self._wait_s, self._send, self._flush = wait_s, send, flush
        self._line = list(peers)
        self._silent: set[str] = set()  # asked first when the moment began, and not heard since
        self._timer: asyncio.TimerHandle | None = None

    def hear(self, source: str) -> None:
        self._silent.discard(source)

    def spare(self, effects: list[Effect]) -> list[Effect]:
        """The effects of a step without what can wait. A proposal is what it sends to peers ahead
        of its own record (`Node.release`); nothing earlier may be waiting for the disk."""
        receivers = set()
        for ahead, effect in enumerate(effects):  # noqa: B007 - where the record stands
            if type(effect) is Persist:
                break
            if type(effect) is Send:
                receivers.add(effect.to)
        else:
            return effects
        if len(receivers) < 2:
            return effects
        asked = [peer for peer in self._line if peer in receivers]
        spared = asked[(len(asked) + 1) // 2 :]
        urgent: list[Effect] = []
        for effect in effects[:ahead]:
            if type(effect) is Send and effect.to in spared:
                self.waiting.setdefault(effect.to, []).append(effect)
            else:
                urgent.append(effect)
        if self._timer is None:
            self._silent = receivers.difference(spared)
            self._timer = asyncio.get_running_loop().call_later(self._wait_s, self._ring)
        return urgent + effects[ahead:]

    def catch_up(self, peer: str) -> None:
        """Let go what waits for a peer: nothing may overtake it."""
        for effect in self.waiting.pop(peer):
            self._send(effect)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _ring(self) -> None:
        self._timer = None
        self._line.sort(key=self._silent.__contains__)
        for peer in list(self.waiting):
            self.catch_up(peer)
        self._flush()
