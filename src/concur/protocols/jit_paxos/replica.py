"""Backups guess what the primary's log will be, and say so to the clients.

A backup of the view's quorum puts each command behind its log at once, if the time on it is higher
than on the last one. Nobody has confirmed that; but if the primary did the same, both tell the
client the same checksum, and that is all that it takes to commit.

**What a backup has stated, it keeps, in its place.** A statement is (view, index, checksum): my log
and guesses up to `index` have that checksum. It matters only if the primary states the same, and
then the primary's log has these very commands in these places, for as long as the view lasts: it
grows, and survives a restart. So there is one reason to drop a guess or to move it: the primary's
log is seen to have something else where it stands, or where one before it stands. Nobody can have
committed what rests on that (`left_of`). The same goes for what a later view has committed there:
it began with votes of this quorum, and who gave one had not made the statement, nor will it ever.
In particular, none of these is a reason:

* *Its time.* A primary says in `Sync` which times it has passed. But that was before the Sync
  travelled: since then the primary may have restarted, and begun with times anew, or have ordered
  the command in the other way, which asks for no time. So times say what to guess, and never what
  to forget.
* *That the log has the command already.* A client that is not answered asks in the other way too,
  and its command may be in the order twice (it is executed once). Who drops the second one moves
  what stands behind it, in one replica and not in another.
* *That the log cannot tell*, because it was cut. If the guess was wrong, those behind it are held
  in vain, which harms nobody; but their checksums are wrong too, and are counted anew (`settle`).

For the same reason a Sync that comes late does no harm, not even one from before the primary's
restart, when checksums began elsewhere. What a backup states by it is true, and can only agree with
what that earlier life of the primary has stated, and has on its disk; the next Sync corrects it.

**Repair.** A backup that has to refuse a command, because it came late, knows that its guesses are
wrong: the primary may have got it in time. It asks for the primary's log at once, and then tells
everybody whose command has another place than it had said. Nobody needs to ask it to.

The primary's order is the order: backups only guess it.

The primary of a view appends what comes in time, executes it, and tells the client where it is and
what came of it. Whether it is committed the primary does not know, and need not: the client does,
when the backups of the quorum have stated the same. So what it has executed for clients is kept
apart from what it knows to be committed (`foresee`); if another view begins, it is forgotten.

Every `sync_s`, and at once when somebody waits, the primary says how far its log reaches (`Sync`).
What a majority then has is committed for all, as in Viewstamped Replication: that is how replicas
learn of the commit point, how logs can be cut, and how a command ends that the clocks have failed.

Views: what guesses are worth when the primary is gone, and who must agree in the next one.

**A command that a client has seen to be committed in view v is in every later view.** All of the
quorum of v stated the same checksum for it, so each held it, with all that precedes it, when it
left v (backup.py). The next view begins with the votes of a majority, and at least one of the f + 1
members of the quorum of v is among them. Of the logs that were last valid in v the longest is
chosen, as in Viewstamped Replication; it is the beginning of the primary's log. If the command is
not in it, it is among the guesses of that member, behind what the log has of them. So these are put
behind the log before the view begins (`go_beyond`). It does not matter whose, if several have
voted: what was committed all of them have, in the same place. What else they guessed may come to be
committed too, or not: who was not answered asks again, and sessions see to it that nothing is done
twice (J8).

**Who lost its memory has forgotten its guesses**, and recovers into the view that it was in, with
the primary's log. But a client may hold an old statement about a command that the primary has yet
to get. So a statement tells the number of the memory that made it, the primary's tells which
memories are known to be lost, and a client does not count what these have said (client.py). That is
enough: say the primary states command n, and an older memory of X is counted for it. Then the
primary had not responsive that X lost it; when it hears, it has n, and with its answer X gets n back.
Votes of lost memories for the next view are told apart as in Viewstamped Replication. A replica
that restarts finds its guesses on its disk.

**Which quorum?** Any f + 1 replicas have a view (views.py). While one of a quorum is silent,
commands end on the other way, which takes any majority. A primary that sees it moves to a view
whose quorum answers.
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import msgspec

from concur.effects import Snapshot, Start, Timer
from concur.logs import Base, Log
from concur.messages import Command, digest, encode
from concur.node import durable, invariant, on, seconds
from concur.parts.client import Overloaded, Request
from concur.parts.rejoin import UNBORN
from concur.protocols.jit_paxos.messages import (
    ClientReply,
    ClientRequest,
    Guess,
    Stamp,
    Sync,
    ViewChangeReply,
    link,
)
from concur.protocols.jit_paxos.views import next_view, quorum_size
from concur.protocols.viewstamped_replication.messages import (
    Configuration,
    DoViewChange,
    Entry,
    GetState,
    NewState,
    PrepareOk,
)
from concur.protocols.viewstamped_replication.replica import BaseReplica
from concur.protocols.viewstamped_replication.state import (
    MESSAGE_COMMANDS_MAX,
    NO_CONFIGURATION,
    NORMAL,
    PASSIVE,
)
from concur.sessions import Sessions
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.jit_paxos import JITPaxos

NO_CHECKSUM = (0, b"")
STAMP_MIN: Stamp = (0, "", 0)


class Replica(BaseReplica):
    """A replica of Just-In-Time Paxos."""

    if TYPE_CHECKING:
        params: JITPaxos

    configuration: Configuration = durable(NO_CONFIGURATION)
    status: str = durable(PASSIVE)
    view: int = durable(0)
    last_normal_view: int = durable(0)
    log: Log[Entry] = durable(Log())
    guesses: Log[Guess] = durable(Log())
    born: int = durable(UNBORN)
    reborn: Map[str, int] = durable(Map())

    rejected: tuple[Guess, ...] = ()  # commands that came late, and may be in the primary's log
    stamp: Stamp = STAMP_MIN  # the highest that was taken
    checksummed: tuple[int, bytes] = (
        NO_CHECKSUM  # up to this index the primary's log has this checksum
    )
    pending_sync: Sync | None = None  # it came before the log that it speaks of

    placed: Map[tuple[str, int], int] = Map()  # where commands are that are not committed yet
    speculated: int = 0  # up to here the log is executed in
    speculative_state: Any = None
    speculative_sessions: Sessions = Sessions()
    synced: int = 0  # how far the others know that the log reaches
    sync_due: bool = False  # whether somebody waits for them to know more
    sync_timer: bool = False

    replies: Map[str, ViewChangeReply] = Map()
    voted_guesses: tuple[tuple[int, tuple[Guess, ...]], ...] = ()

    @property
    def quorum(self) -> tuple[str, ...]:
        """Who guesses in this view, the primary first."""
        return self.params.quorum(self.view, self.configuration.members)

    def checksum(self) -> bytes:
        """Of the log; b"" if it is not known how the primary counts."""
        index, checksum = self.checksummed
        if not checksum or index < self.log.base.index or index > self.log.last_index:
            return b""
        if index < self.log.last_index:
            for entry in self.log.since(index):
                checksum = link(checksum, entry)
            self.checksummed = self.log.last_index, checksum
        return checksum

    def handle_start(self, event: Start) -> None:
        if len(self.guesses):
            self.stamp = self.guesses[self.guesses.last_index].stamp
        super().handle_start(event)

    # --- fast path: receiving a command -----------------------------------------------------------

    @on(ClientRequest)
    def handle_client_request(self, source: str, m: ClientRequest) -> None:
        if self.status != NORMAL or self.awaits_disk or m.view > self.view:
            return
        if m.view < self.view:
            self.reject_request(source, m.command)
        elif self.id in self.quorum:
            now = self.now
            if m.time > now + seconds(self.params.ahead_s):
                # Taken, it would have everybody else refused until time has caught up (J10).
                self.reject_request(source, m.command, now)
            else:
                self.process_request(Guess(m.time, source, m.command, b""))

    def process_request(self, request: Guess) -> None:
        if self.leads():
            self.order_request(request)
        else:
            self.add_guess(request)

    def is_in_order(self, stamp: Stamp) -> bool:
        """Whether a command may follow the last one. Two that were sent at the same time are told
        apart by who sent them (mutant J1)."""
        return stamp > self.stamp

    def reject_request(self, client: str, command: Command, clock: int = 0) -> None:
        self.send(client, ClientReply(*command.id, self.view, False, clock=clock))

    # --- fast path: the primary -------------------------------------------------------------------

    def order_request(self, request: Guess) -> None:
        source, command, stamp = request.client, request.command, request.stamp
        if command.id in self.placed:
            return  # doubled, or its client has unplaced in the other way meanwhile
        if not self.is_in_order(stamp):
            # Others may have got it in time. They guess wrong until they know better.
            self.observe("came_late")
            self.sync_due = True
            self.on_late_request(request)
        elif (
            len(self.placed) >= self.params.guesses_max
            or len(self.log) >= self.params.log_entries_max
            or not self.keeps_up()
        ):
            self.observe("overloaded")
            self.sync_due = True
            self.send(source, Overloaded(*command.id))
        else:
            self.stamp = stamp
            self.log = self.log.append(Entry((command,)))
            index = self.op_number
            self.placed = self.placed.put(command.id, index)
            result = self.execute_speculatively()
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
                self.advance_commit()
            elif not self.sync_timer:
                self.sync_timer = True
                self.set_timer("sync", seconds(self.params.sync_s))

    def on_late_request(self, request: Guess) -> None:
        self.reject_request(request.client, request.command, self.stamp[0])

    def execute_speculatively(self) -> bytes | None:
        """Execute the log to its end, behind which nothing is known to be committed; the result of
        the last command. What is committed is executed once more, in its time."""
        committed = self.machine_state, self.sessions, self.executed
        if self.speculated > self.committed:
            self.machine_state, self.sessions = self.speculative_state, self.speculative_sessions
        else:
            self.speculated = self.committed
        result = None
        for entry in self.log.since(self.speculated):
            for command in entry.commands:
                result = self.execute(command)
        self.speculated = self.op_number
        self.speculative_state, self.speculative_sessions = self.machine_state, self.sessions
        self.machine_state, self.sessions, self.executed = committed
        return result

    def discard_speculation(self) -> None:
        self.placed, self.speculated = Map(), 0
        self.speculative_state, self.speculative_sessions = None, Sessions()

    # --- fast path: backups -----------------------------------------------------------------------

    def add_guess(self, guess: Guess) -> None:
        self.reconcile_guesses()
        if len(self.guesses) + len(self.rejected) >= self.params.guesses_max:
            self.observe("guesses_full")
        elif self.is_in_order(guess.stamp):
            self.stamp = guess.stamp
            self.append_guesses((guess,), corrected=False)
        elif all(g.command != guess.command for g in (*self.guesses, *self.rejected)):
            self.observe("came_late")
            self.rejected = (*self.rejected, guess)
            self.reject_request(guess.client, guess.command, self.stamp[0])
            self.request_repair()

    def append_guesses(self, guesses: Iterable[Guess], *, corrected: bool) -> None:
        """Guess that these follow, and tell the clients what has changed for them."""
        index = self.guesses.last_index
        checksum = self.guesses[index].checksum if len(self.guesses) else self.checksum()
        placed = []
        for guess in guesses:
            index += 1
            checksum = link(checksum, Entry((guess.command,))) if checksum else b""
            if checksum != guess.checksum:
                guess = msgspec.structs.replace(guess, checksum=checksum)
                if checksum:
                    self.send_position(guess, index, checksum, corrected=corrected)
            placed.append(guess)
        self.guesses = self.guesses.append(*placed)

    def send_position(self, guess: Guess, index: int, checksum: bytes, *, corrected: bool) -> None:
        reply = ClientReply(
            *guess.command.id, self.view, True, index, checksum, born=self.born, corrected=corrected
        )
        self.send(guess.client, reply)

    # --- Sync: the primary ------------------------------------------------------------------------

    @on(Timer("sync"))
    def on_sync_timeout(self) -> None:
        self.sync_timer = False
        if self.leads() and self.synced < self.op_number:
            self.send_sync()

    def send_sync(self) -> None:
        self.sync_due, self.synced = False, self.op_number
        message = Sync(
            self.epoch, self.view, self.op_number, self.checksum(), self.stamp, self.committed
        )
        self.broadcast(self.others, message)

    def tick_heartbeat(self) -> None:
        self.send_sync()  # also to those that have begun to guess since
        super().tick_heartbeat()

    def begin_round(self) -> None:
        if self.synced < self.op_number:
            self.send_sync()  # reads wait until all that precedes them is committed
        super().begin_round()

    def turn_end_due(self) -> bool:
        return self.sync_due or super().turn_end_due()

    def end_turn(self) -> None:
        if self.sync_due and self.leads():
            self.send_sync()
        super().end_turn()

    # --- Sync and repair: backups -----------------------------------------------------------------

    @on(Sync)
    def handle_sync(self, source: str, m: Sync) -> None:
        """The primary says where it is. If the guesses have the same checksum there, they are now
        the log, without a word about what is in it."""
        if not self.check_primary(source, m.epoch, m.view):
            return
        self.reconcile_guesses()
        more = m.op_number - self.log.last_index
        if (
            0 < more <= len(self.guesses)
            and self.guesses[m.op_number].checksum == m.checksum
            and not self.awaits_disk
            and len(self.log) < self.params.log_entries_max
        ):
            self.confirm_guesses(more, m.checksum)
        self.pending_sync = m
        if m.op_number <= self.log.last_index:
            self.reconcile_guesses()
            self.send(source, PrepareOk(m.epoch, m.view, self.op_number))
        else:
            self.primary_end = max(self.primary_end, m.op_number)
            self.request_repair()
        if m.commit_number > self.committed:
            self.commit(m.commit_number)

    def confirm_guesses(self, count: int, checksum: bytes) -> None:
        right = [Entry((guess.command,)) for guess in self.guesses.since(self.op_number, count)]
        self.log = self.log.append(*right)
        self.checksummed = self.op_number, checksum
        self.guesses = self.guesses.compact(self.op_number, (self.op_number, ""))
        self.append_buffered()

    def request_repair(self) -> None:
        """Ask for the rest of the primary's log, unless it has been unplaced for."""
        if not self.fetching or self.fetch_timeouts < 0:
            self.send(self.primary, GetState(self.epoch, self.view, self.op_number))
            self.fetching, self.fetch_timeouts = True, 0
            self.set_timer("catch-up", seconds(self.params.resend_s))

    def handle_new_state(self, source: str, m: NewState) -> None:
        super().handle_new_state(source, m)
        if self.fetching and self.next_get_state() is None:
            self.fetching = False
            self.cancel_timer("catch-up")
        if self.status == NORMAL and not self.leads():
            self.reconcile_guesses()

    def reconcile_guesses(self) -> None:
        """The log has grown, by the primary's word, or reaches what the last Sync was about.
        Correct what was said to clients, count as the primary does, and guess on behind the log."""
        after, last, sync = self.guesses.base.index, self.log.last_index, self.pending_sync
        if sync is not None and not self.log.base.index <= sync.op_number <= last:
            sync = None
        if after == last and sync is None:
            return
        guesses = tuple(self.guesses)
        left = self.remaining_guesses(after, guesses)
        self.send_corrections(guesses)
        if sync is not None:
            self.pending_sync, self.checksummed = None, (sync.op_number, sync.checksum)
            self.rejected = tuple([g for g in self.rejected if g.stamp > sync.stamp])
        if left and left[0].checksum == link(self.checksum(), Entry((left[0].command,))):
            self.guesses = self.guesses.compact(last, (last, ""))
        else:
            if left is None:
                self.observe("guessed_wrong")
                passed = STAMP_MIN if sync is None else sync.stamp
                left = self.guesses_to_retry(after, guesses, passed)
            self.guesses = Log((), Base(last))
            self.append_guesses(left, corrected=True)
        if sync is not None:
            stamp = self.guesses[self.guesses.last_index].stamp if len(self.guesses) else STAMP_MIN
            self.stamp = max(sync.stamp, stamp)

    def remaining_guesses(self, after: int, guesses: tuple[Guess, ...]) -> tuple[Guess, ...] | None:
        """What stands behind the log, of guesses that were made behind `after`; None if the log has
        something else where some of them stand. It may lack entries at either end: what was cut off
        is not held against them, and who has learned of a later view has a shorter one."""
        first, last = max(after, self.log.base.index), self.log.last_index
        entries = self.log.since(first)
        right = zip(entries, guesses[first - after :], strict=False)
        if last < after or any(entry.commands != (guess.command,) for entry, guess in right):
            return None
        return guesses[last - after :]

    def guesses_to_retry(
        self, after: int, guesses: tuple[Guess, ...], passed: Stamp
    ) -> tuple[Guess, ...]:
        """Which of these, made behind `after` and wrong, may yet follow the log: not what has come
        into it, and nothing so old that the primary has `passed` it (J2)."""
        entries = self.log.since(max(after, self.log.base.index))
        known = {command.id for entry in entries for command in entry.commands}
        return tuple([g for g in guesses if g.stamp > passed and g.command.id not in known])

    def send_corrections(self, guesses: tuple[Guess, ...]) -> None:
        """Tell clients whose commands are now in the log elsewhere than guessed, or at all."""
        index, checksum = self.checksummed
        if not checksum or index < self.log.base.index:
            return
        unplaced = {g.command.id: g for g in (*guesses, *self.rejected)}
        for entry in self.log.since(index):
            index += 1
            checksum = link(checksum, entry)
            for command in entry.commands:
                guess = unplaced.pop(command.id, None)
                if guess is not None and guess.checksum != checksum:
                    self.send_position(guess, index, checksum, corrected=True)
        self.checksummed = index, checksum
        self.rejected = tuple([g for g in self.rejected if g.command.id in unplaced])

    def reset_guesses(self) -> None:
        """This replica is a backup of a view that has its log from the primary."""
        self.guesses, self.rejected = Log((), Base(self.log.last_index)), ()
        self.checksummed, self.stamp, self.pending_sync = NO_CHECKSUM, STAMP_MIN, None

    # --- slow path, reads and execution -----------------------------------------------------------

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
            self.sync_due = True

    def prepare(self, entry: Entry) -> None:
        if self.synced < self.op_number:
            self.send_sync()  # what precedes it, or nobody can take it
        super().prepare(entry)
        self.synced = self.op_number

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

    def cut_log(self, snapshot: Snapshot) -> None:
        self.checksum()  # while the entries that it needs are here
        super().cut_log(snapshot)

    # --- view change ------------------------------------------------------------------------------

    def step_down(self) -> None:
        super().step_down()
        self.discard_speculation()
        self.cancel_timer("sync")
        self.sync_timer = self.sync_due = False

    def send_do_view_change(self) -> None:
        after, guesses = self.guesses.base.index, tuple(self.guesses)
        self.send(self.primary, ViewChangeReply(self.vote(), after, guesses))

    @on(ViewChangeReply)
    def handle_view_change_reply(self, source: str, m: ViewChangeReply) -> None:
        if source not in self.config.members:
            return
        known = self.replies.get(source)
        if known is None or m.vote.view >= known.vote.view:  # not one that is late
            self.replies = self.replies.put(source, m)
        self.handle_do_view_change(source, m.vote)

    def on_log_chosen(self, chosen: DoViewChange, counted: dict[str, DoViewChange]) -> None:
        view = chosen.last_normal_view
        quorum = self.params.quorum(view, self.configuration.members)
        replies = [self.replies[member] for member in quorum if member in counted]
        self.voted_guesses = tuple(
            [(r.after, r.guesses) for r in replies if r.vote.last_normal_view == view]
        )

    def extend_chosen_log(self) -> None:
        behind = [self.remaining_guesses(after, guesses) for after, guesses in self.voted_guesses]
        left = self.guesses_to_keep(tuple([guesses for guesses in behind if guesses]))
        if left:
            self.observe("guesses_kept", len(left))
            self.log = self.log.append(*[Entry((guess.command,)) for guess in left])

    def guesses_to_keep(self, guesses: tuple[tuple[Guess, ...], ...]) -> tuple[Guess, ...]:
        """What may be committed of that which members of the quorum have behind the log."""
        return guesses[0] if guesses else ()

    def become_primary(self) -> None:
        """Checksums begin anew, each time otherwise: what was stated to clients under an earlier
        primary, or before this one was down, must not fit what is stated now."""
        self.replies, self.voted_guesses = Map(), ()
        self.reset_guesses()
        self.discard_speculation()
        count = encode((self.epoch, self.view, self.incarnation))
        self.checksummed, self.stamp = (self.op_number, digest(count)), STAMP_MIN
        self.synced, self.sync_due, self.sync_timer = 0, False, False
        super().become_primary()

    def on_became_backup(self) -> None:
        """This replica has the log of its view, so the guesses of an earlier one have done their
        duty."""
        self.replies, self.voted_guesses = Map(), ()
        self.reset_guesses()

    # --- choosing a quorum ------------------------------------------------------------------------

    def check_quorum(self) -> None:
        responsive = self.responsive_peers()
        super().check_quorum()
        if self.leads() and any(member not in responsive for member in self.quorum[1:]):
            self.choose_quorum(responsive)

    def choose_quorum(self, others: tuple[str, ...]) -> None:
        """Go on as the primary of a view in which some of `others` have to agree."""
        members = self.configuration.members
        needed = quorum_size(len(members)) - 1
        if len(others) >= needed:
            self.observe("quorum_changed")
            quorum = (self.id, *others[:needed])
            self.start_view_change(next_view(self.view, quorum, members))

    # --- recovery ---------------------------------------------------------------------------------

    def end_recovery(self) -> None:
        super().end_recovery()
        self.reset_guesses()

    # --- invariants -------------------------------------------------------------------------------

    @invariant
    def guesses_stay_under_their_limit(self) -> bool:
        return len(self.guesses) + len(self.rejected) <= self.params.guesses_max

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        """What was guessed may all come to be in the log at once."""
        most = self.params.log_entries_max + self.params.guesses_max + self.params.pipeline_max
        return len(self.log) <= most + MESSAGE_COMMANDS_MAX

    @invariant
    def guesses_are_in_order_of_their_time(self) -> bool:
        stamps = [guess.stamp for guess in self.guesses]
        return all(a < b for a, b in pairwise(stamps))
