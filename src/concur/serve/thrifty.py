"""Thrifty leaders: a proposal leaves at once for a majority, and for the others a moment later.

    Moraru, Andersen, Kaminsky: There is more consensus in egalitarian parliaments, SOSP 2013

A majority is all that a command waits for. The other followers get several proposals together, and
take them with one wake-up and one sync. That pays where nodes share cores or a disk. It does not
where some are much further away than others, for the same are asked first as long as they answer
within a fifth of that moment. One who does not, being slow or down, goes to the end of the line.

No protocol knows of it, nor needs to: messages are late, in order, as on any network. If those who
were asked first are no quorum after all (learners, flexible quorums), it costs that moment.
"""

import asyncio
from collections.abc import Callable
from time import monotonic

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
        self._due_s: dict[str, float] = {}  # of those who were asked first, and not heard since
        self._timer: asyncio.TimerHandle | None = None

    def hear(self, source: str) -> None:
        if source in self._due_s:
            self._pass_over_if_late(source)
            del self._due_s[source]

    def _pass_over_if_late(self, peer: str) -> None:
        if monotonic() > self._due_s[peer]:
            self._line.remove(peer)
            self._line.append(peer)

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
        first = (len(asked) + 1) // 2
        spared = asked[first:]
        for peer in asked[:first]:
            self._due_s.setdefault(peer, monotonic() + self._wait_s / 5)
        urgent: list[Effect] = []
        for effect in effects[:ahead]:
            if type(effect) is Send and effect.to in spared:
                self.waiting.setdefault(effect.to, []).append(effect)
            else:
                urgent.append(effect)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._wait_s, self._ring)
        return urgent + effects[ahead:]

    def catch_up(self, peer: str) -> None:
        """Let go what waits for a peer: nothing may overtake it. Once nothing waits any more, the
        next proposal may wait as long again."""
        for effect in self.waiting.pop(peer):
            self._send(effect)
        if not self.waiting:
            self.stop()
            for asked in self._due_s:
                self._pass_over_if_late(asked)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _ring(self) -> None:
        self._timer = None
        for peer in list(self.waiting):
            self.catch_up(peer)
        self._flush()
