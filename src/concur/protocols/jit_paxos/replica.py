"""Views: what guesses are worth when the primary is gone, and who must agree in the next one.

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
primary had not heard that X lost it; when it hears, it has n, and with its answer X gets n back.
Votes of lost memories for the next view are told apart as in Viewstamped Replication. A replica
that restarts finds its guesses on its disk.

**Which quorum?** Any f + 1 replicas have a view (views.py). While one of a quorum is silent,
commands end on the other way, which takes any majority. A primary that sees it moves to a view
whose quorum answers.
"""

from concur.effects import Start
from concur.logs import Log
from concur.node import durable, on
from concur.parts.rejoin import UNBORN
from concur.protocols.jit_paxos.messages import Guess, ViewChangeReply
from concur.protocols.jit_paxos.primary import Primary
from concur.protocols.jit_paxos.views import next_view, quorum_size
from concur.protocols.viewstamped_replication.messages import Configuration, DoViewChange, Entry
from concur.protocols.viewstamped_replication.state import NOBODY, PASSIVE
from concur.values import Map


class Replica(Primary):
    """A replica of Just-In-Time Paxos."""

    configuration: Configuration = durable(NOBODY)
    status: str = durable(PASSIVE)
    view: int = durable(0)
    last_normal_view: int = durable(0)
    log: Log[Entry] = durable(Log())
    guesses: Log[Guess] = durable(Log())
    born: int = durable(UNBORN)
    reborn: Map[str, int] = durable(Map())

    replies: Map[str, ViewChangeReply] = Map()
    beyond: tuple[tuple[int, tuple[Guess, ...]], ...] = ()

    def begin(self, event: Start) -> None:
        if len(self.guesses):
            self.stamp = self.guesses[self.guesses.last_index].stamp
        super().begin(event)

    # --- view changes ----------------------------------------------------------------------------

    def do_view_change(self) -> None:
        after, guesses = self.guesses.base.index, tuple(self.guesses)
        self.send(self.primary, ViewChangeReply(self.vote(), after, guesses))

    @on(ViewChangeReply)
    def count_reply(self, source: str, m: ViewChangeReply) -> None:
        if source not in self.config.members:
            return
        known = self.replies.get(source)
        if known is None or m.vote.view >= known.vote.view:  # not one that is late
            self.replies = self.replies.put(source, m)
        self.count_candidate(source, m.vote)

    def look_beyond(self, chosen: DoViewChange, counted: dict[str, DoViewChange]) -> None:
        view = chosen.last_normal_view
        quorum = self.params.quorum(view, self.configuration.members)
        replies = [self.replies[member] for member in quorum if member in counted]
        self.beyond = tuple(
            [(r.after, r.guesses) for r in replies if r.vote.last_normal_view == view]
        )

    def go_beyond(self) -> None:
        behind = [self.left_of(after, guesses) for after, guesses in self.beyond]
        left = self.agreed(tuple([guesses for guesses in behind if guesses]))
        if left:
            self.observe("guesses_kept", len(left))
            self.log = self.log.append(*[Entry((guess.command,)) for guess in left])

    def agreed(self, guesses: tuple[tuple[Guess, ...], ...]) -> tuple[Guess, ...]:
        """What may be committed of that which members of the quorum have behind the log."""
        return guesses[0] if guesses else ()

    def take_view(self) -> None:
        """This replica has the log of its view, so the guesses of an earlier one have done their
        duty."""
        self.replies, self.beyond = Map(), ()
        self.begin_guessing()

    def become_primary(self) -> None:
        self.replies, self.beyond = Map(), ()
        super().become_primary()

    # --- choosing a quorum -----------------------------------------------------------------------

    def check_quorum(self) -> None:
        heard = self.responsive_peers()
        super().check_quorum()
        if self.leads() and any(member not in heard for member in self.quorum[1:]):
            self.choose_quorum(heard)

    def choose_quorum(self, others: tuple[str, ...]) -> None:
        """Go on as the primary of a view in which some of `others` have to agree."""
        members = self.configuration.members
        needed = quorum_size(len(members)) - 1
        if len(others) >= needed:
            self.observe("quorum_changed")
            quorum = (self.id, *others[:needed])
            self.start_view_change(next_view(self.view, quorum, members))

    def recovered(self) -> None:
        super().recovered()
        self.begin_guessing()

    def begin_epoch(self, change: Configuration) -> None:
        """Members do not change."""
        assert change.epoch == 0
