"""Leaders: how they bring other logs to agree with theirs, and what is committed when (5.3, 5.4.2).

**Flow control.** What a leader knows of a follower is its `Progress`, in one of three states:

* `probe`: where the logs agree is a guess. One message at a time, from the guess on.
* `replicate`: they agree up to `match`, and each new entry is sent at once, without waiting for the
  answers to those before it, while less than `window_max` entries are unacknowledged.
* `snapshot`: what it needs was cut away. It is told to fetch a snapshot, until it has one.

No message has more than MESSAGE_COMMANDS_MAX commands or, but for a single entry, MESSAGE_BYTES_MAX
bytes of them.

**Loss.** Links are datagrams here. A follower's answers say up to where it agrees, not what came. A
leader notes what it has sent when it sends a heartbeat. What was noted one heartbeat earlier, and
is not acknowledged when this one is answered, it takes for lost: it begins again behind what is
acknowledged. That takes no timer beyond the heartbeat, whatever a round trip takes, and no answer
is waited for that a crash may have swallowed.
"""

import msgspec

from concur.protocols.raft.configuration import Name

PROBE, REPLICATE, SNAPSHOT = "probe", "replicate", "snapshot"

ROUNDS_MAX = 10
"""Rounds in which a newcomer may catch up, after the dissertation (4.2.1)."""


class Progress(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a leader knows of a follower. Figure 2 calls two of these matchIndex and nextIndex."""

    name: Name
    state: str
    match: int  # the follower's log equals ours up to here: it has said so
    floor: int  # from here on it is sent entries: `match`, or a guess while probing
    next: int  # the next entry to send
    sent: int = 0  # what had been sent at a heartbeat,
    due: int = 0  # and at one before that;
    beat: int = 0  # and the round of the later one

    def advance(self, index: int) -> "Progress":
        if index == self.match and self.state == REPLICATE:
            return self
        match = max(self.match, index)
        if index < self.floor:  # a late answer, or one from before its log ended where it does now
            return self if match == self.match else msgspec.structs.replace(self, match=match)
        next_index = max(self.next, match + 1)
        if self.state == SNAPSHOT:
            next_index = match + 1
        return Progress(
            self.name, REPLICATE, match, match, next_index, self.sent, self.due, self.beat
        )


class CatchUp(msgspec.Struct, frozen=True, array_like=True):
    """A newcomer in its `round`, which began at `since_ns` and ends when it has `goal`."""

    name: Name
    goal: int
    since_ns: int
    round: int
    done: bool = False
