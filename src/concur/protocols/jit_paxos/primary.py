"""The primary's order is the order: backups only guess it.

The primary of a view appends what comes in time, executes it, and tells the client where it is and
what came of it. Whether it is committed the primary does not know, and need not: the client does,
when the backups of the quorum have stated the same. So what it has executed for clients is kept
apart from what it knows to be committed (`foresee`); if another view begins, it is forgotten.

Every `sync_s`, and at once when somebody waits, the primary says how far its log reaches (`Sync`).
What a majority then has is committed for all, as in Viewstamped Replication: that is how replicas
learn of the commit point, how logs can be cut, and how a command ends that the clocks have failed.
"""

from typing import Any

from concur.effects import Timer
from concur.messages import Command, digest, encode
from concur.node import on, seconds
from concur.parts.client import Overloaded, Request
from concur.protocols.jit_paxos.backup import FIRST, Backup
from concur.protocols.jit_paxos.messages import ClientReply, Guess, Sync
from concur.protocols.viewstamped_replication.messages import Entry
from concur.sessions import Sessions
from concur.values import Map


class Primary(Backup):
    """What a replica does when it leads."""

    placed: Map[tuple[str, int], int] = Map()  # where commands are that are not committed yet
    foreseen: int = 0  # up to here the log is executed in
    ahead_state: Any = None
    ahead_sessions: Sessions = Sessions()
    told: int = 0  # how far the others know that the log reaches
    hurry: bool = False  # whether somebody waits for them to know more
    syncing: bool = False

    # --- commands with a time --------------------------------------------------------------------

    def order(self, request: Guess) -> None:
        source, command, stamp = request.client, request.command, request.stamp
        if command.id in self.placed:
            return  # doubled, or its client has asked in the other way meanwhile
        if not self.follows(stamp):
            # Others may have got it in time. They guess wrong until they know better.
            self.observe("came_late")
            self.hurry = True
            self.refuse_late(request)
        elif (
            len(self.placed) >= self.params.guesses_max
            or len(self.log) >= self.params.log_entries_max
            or not self.keeps_up()
        ):
            self.observe("overloaded")
            self.hurry = True
            self.send(source, Overloaded(*command.id))
        else:
            self.stamp = stamp
            self.log = self.log.append(Entry((command,)))
            index = self.op_number
            self.placed = self.placed.put(command.id, index)
            result = self.foresee()
            reply = ClientReply(
                *command.id,
                self.view,
                succeeded=True,
                index=index,
                checksum=self.checksum(),
                result=result,
                born=self.born,
                reborn=self.reborn,
            )
            self.send(source, reply)
            if len(self.configuration.members) == 1:
                self.count_acks()
            elif not self.syncing:
                self.syncing = True
                self.set_timer("sync", seconds(self.params.sync_s))

    def refuse_late(self, request: Guess) -> None:
        self.refuse(request.client, request.command, self.stamp[0])

    def foresee(self) -> bytes | None:
        """Execute the log to its end, behind which nothing is known to be committed; the result of
        the last command. What is committed is executed once more, in its time."""
        committed = self.machine_state, self.sessions, self.executed
        if self.foreseen > self.committed:
            self.machine_state, self.sessions = self.ahead_state, self.ahead_sessions
        else:
            self.foreseen = self.committed
        result = None
        for entry in self.log.since(self.foreseen):
            for command in entry.commands:
                result = self.execute(command)
        self.foreseen = self.op_number
        self.ahead_state, self.ahead_sessions = self.machine_state, self.sessions
        self.machine_state, self.sessions, self.executed = committed
        return result

    def forget_ahead(self) -> None:
        self.placed, self.foreseen = Map(), 0
        self.ahead_state, self.ahead_sessions = None, Sessions()

    # --- telling the others ----------------------------------------------------------------------

    @on(Timer("sync"))
    def sync_waited(self) -> None:
        self.syncing = False
        if self.leads() and self.told < self.op_number:
            self.tell()

    def tell(self) -> None:
        self.hurry, self.told = False, self.op_number
        message = Sync(
            self.epoch, self.view, self.op_number, self.checksum(), self.stamp, self.committed
        )
        self.broadcast(self.others, message)

    def tick_heartbeat(self) -> None:
        self.tell()  # also to those that have begun to guess since
        super().tick_heartbeat()

    def begin_round(self) -> None:
        if self.told < self.op_number:
            self.tell()  # reads wait until all that precedes them is committed
        super().begin_round()

    def turn_end_due(self) -> bool:
        return self.hurry or super().turn_end_due()

    def end_turn(self) -> None:
        if self.hurry and self.leads():
            self.tell()
        super().end_turn()

    # --- commands without one --------------------------------------------------------------------

    def admit(self, source: str, m: Request) -> None:
        """The way of Viewstamped Replication. Who asks again may be waiting for a quorum that does
        not agree: the command is in the log, and its client is told when it is committed."""
        index = self.placed.get(m.command.id) if self.leads() else None
        if index is None:
            super().admit(source, m)
        else:
            if index not in self.waiting:
                self.in_flight_bytes += m.command.weight
            self.waiting = self.waiting.put(index, (source,))
            self.hurry = True

    def prepare(self, entry: Entry) -> None:
        if self.told < self.op_number:
            self.tell()  # what precedes it, or nobody can take it
        super().prepare(entry)
        self.told = self.op_number

    def read_index(self) -> int:
        """Everything in the log: what clients have seen to be committed is there, but which of it
        that is, nobody has told. The rest of the argument is that of Viewstamped Replication."""
        return self.op_number

    def execute_next(self) -> int:
        commands: tuple[Command, ...] = self.log[self.committed + 1].commands
        size = super().execute_next()
        if len(self.placed):
            self.placed = self.placed.without([c.id for c in commands if c.id in self.placed])
        return size

    # --- beginning and ending --------------------------------------------------------------------

    def become_primary(self) -> None:
        """Checksums begin anew, each time otherwise: what was stated to clients under an earlier
        primary, or before this one was down, must not fit what is stated now."""
        self.begin_guessing()
        self.forget_ahead()
        count = encode((self.epoch, self.view, self.incarnation))
        self.end, self.stamp = (self.op_number, digest(count)), FIRST
        self.told, self.hurry, self.syncing = 0, False, False
        super().become_primary()

    def stop_leading(self) -> None:
        super().stop_leading()
        self.forget_ahead()
        self.cancel_timer("sync")
        self.syncing = self.hurry = False
