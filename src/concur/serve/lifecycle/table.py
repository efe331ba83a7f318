"""What a node does, given its storage, its configuration and what its peers say.

`RULES` is the whole decision: the first rule that applies wins. It performs no I/O, and
docs/explanation/lifecycle.md shows the same rows. A starting node presents its `Situation`, and a
running one its `Evidence`.

Starting as `new` is safe only for a disk that has never voted in that cluster. So an empty disk
first stores a random *token*, which lasts until its storage is created, and the node then polls the
listed nodes for their `Report`.

* **One node founds**: the first by name. It needs two successive rounds in which every listed node
  reports the same token. Between those rounds all disks were empty at once, so no earlier cluster
  was left; a single round could mix reports from before and after another founding. The founder
  draws the cluster ID, and stores it with the tokens.
* **The others follow** any node that reports a cluster. A node whose token is among the founding
  tokens starts as `new`, however often it has crashed while it waited. Any other disk came later,
  so the node starts as `wiped`.

Creating the storage replaces the token atomically, and a node reports a cluster only after that. A
crash at any point therefore leaves either an empty node with its token, or a member.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from enum import Enum
from string import digits
from typing import Any, NamedTuple

from concur.base import Protocol
from concur.errors import BadInput, ConcurError
from concur.serve.config import NodeConfig
from concur.serve.lifecycle.cluster_id import Record, seed_of
from concur.serve.lifecycle.remedies import AlreadyRunning, Remedy, removed
from concur.serve.lifecycle.settings import Basis, difference
from concur.serve.members.book import Book, Entry, State
from concur.serve.members.description import Report
from concur.serve.members.topology import in_order

FOUND_ANEW = "permit a new, empty cluster: delete"


class Storage(Enum):
    """What a node finds in its directory."""

    EMPTY = "empty"
    RESTORED = "restored"
    """Empty, apart from the backup that `concur restore` or `concur recover` put there."""
    INTACT = "intact"
    UNLISTED = "without its address book"
    DAMAGED = "damaged"
    """This shows when the storage is opened, after which the node consults the table again."""
    DIVERGED = "diverged"
    OUTDATED = "outdated"


class Action(Enum):
    """What a node does next."""

    STOP = "stops"
    WAIT = "waits"
    RESTART = "starts from its storage"
    RECOVER = "starts as wiped"
    FOUND = "founds the cluster"
    FOLLOW = "starts as a founder"
    INITIALISE = "creates its storage"
    RETIRE = "stops, and never starts from that storage again"
    EXIT = "exits with status 1, and takes them at its next start"
    CONDEMN = "exits with status 1, and sets its files aside at its next start"
    RUN = "keeps running"


@dataclass
class Situation:
    """The facts. Those from `member` on are the result of the last round of queries."""

    config: NodeConfig
    protocol: Protocol
    own: Report
    storage: Storage
    asks: bool = False
    """Whether the node needs its peers' reports in order to start."""
    problem: ConcurError | None = None
    """Why the storage is damaged, diverged or outdated."""
    left_out: dict[str, str] = field(default_factory=dict)
    """The unlisted nodes of the cluster that a restore replaces: asked, but not awaited."""
    unconfirmed: str = ""
    """The cluster-scoped parameters that only this node's file vouches for, and that need more."""
    namesake: str = ""
    """The address at which another process is running as this node."""
    displaced: str = ""
    """The file which says that the directory lost its storage while the node ran, if it exists."""
    member: Report | None = None
    """The report of a node that is in a cluster."""
    caller: str = ""
    """An unlisted node that has connected, and counts this one as a node of its cluster."""
    reachable: bool = False
    """Whether the address that `member` has for this node leads to this process."""
    disagreement: str = ""
    missing: list[str] = field(default_factory=list)
    """Each node that is not ready to found the cluster, and why."""
    restoring: str = ""
    """A peer that waits to found the cluster from a backup."""
    tokens: dict[str, str] = field(default_factory=dict)
    settled: bool = False
    """Whether the round before had the same `tokens`, and any `caller` has had time to connect."""

    @property
    def entry(self) -> Entry | None:
        """This node in the address book of `member`."""
        return self.member.book.entries.get(self.config.node) if self.member else None

    @property
    def can_recover(self) -> bool:
        """Whether this node may start without its storage. That of an end host holds no state."""
        prefix = self.config.node.rstrip(digits)
        hosts = (role.prefix for role in self.protocol.roles() if role.is_end_host)
        return self.protocol.tags.recovers_wiped or (prefix != self.config.node and prefix in hosts)

    @property
    def is_founder(self) -> bool:
        """Whether the cluster of `member` was founded with this disk."""
        return bool(self.member and self.member.disks.get(self.config.node) == self.own.token)


class Met(NamedTuple):
    """A process that has shown its cluster ID outside an announcement.

    `calls` says that it counts this node as one of its own. `separate` says that a restore keeps
    the two from linking. `replaces` is the cluster from whose backup its own was restored.
    """

    id: str
    calls: bool
    separate: bool = False
    replaces: str = ""


@dataclass
class Evidence:
    """What a running node knows. The fields with defaults are set once, by what finds them."""

    config: NodeConfig
    own: Record
    replaces: str
    book: Book
    voters: tuple[tuple[str, ...], ...]
    linked: dict[str, Record]
    met: dict[str, Met]
    ignored: dict[str, str]
    namesake: str = ""
    """Which peer keeps hearing from another process with this node's name."""
    outdated: str = ""
    """Which peer has seen what this storage lacks."""
    twin: str = ""
    """Which node runs a cluster that was restored earlier from the same backup."""
    other_founders: Collection[str] = ()
    """The difference, for each peer whose book has other first voters."""
    removed: bool = False
    other_state: Collection[str] = ()
    """A majority that shares another state, and that can do without the other members."""

    @property
    def strangers(self) -> list[tuple[str, Met]]:
        """The processes that have shown another ID than this node's."""
        return [
            (p, m) for p, m in self.met.items() if self.own.id and m.id not in ("", self.own.id)
        ]


Applies = Callable[[Any], "bool | str | ConcurError | None"]
"""Returns a false value if a rule does not apply, and otherwise True or the reason to give."""


class Rule(NamedTuple):
    """One row: if `condition` holds, which `applies` tests, the node takes `action`."""

    condition: str
    action: Action
    applies: Applies
    facts: type


RULES: list[Rule] = []


def _rule(condition: str, action: Action, facts: type = Situation) -> Callable[[Applies], None]:
    return lambda applies: RULES.append(Rule(condition, action, applies, facts))


def first_rule(facts: Situation | Evidence) -> tuple[Action, object]:
    """Return the action and the reason of the first rule that applies."""
    return next(
        (r.action, why) for r in RULES if r.facts is type(facts) and (why := r.applies(facts))
    )


def is_majority(nodes: set[str], members: tuple[str, ...]) -> bool:
    return 2 * len(nodes.intersection(members)) > len(members)


def decide(situation: Situation) -> tuple[Action, str]:
    """Return a starting node's action, and why it waits. Raises BadInput or Damaged to stop."""
    action, reason = first_rule(situation)
    if action is Action.STOP:
        raise reason if isinstance(reason, ConcurError) else BadInput(str(reason))
    return action, str(reason) if action is Action.WAIT else ""


def disagreement(ours: Report, theirs: Report) -> str:
    """Return why two nodes cannot belong to one cluster, or "" if they can."""
    compared: list[tuple[str, ...]] = [
        ("the cluster name", ours.cluster, theirs.cluster),
        ("the protocol", ours.protocol, theirs.protocol),
        ("the machine", ours.machine, theirs.machine),
    ]
    if ours.founds and theirs.founds:
        compared += [
            ("the nodes", *(", ".join(in_order(r.book.entries)) for r in (ours, theirs))),
            ("the first voters", ", ".join(ours.book.founders), ", ".join(theirs.book.founders)),
            ("the groups", ", ".join(ours.groups), ", ".join(theirs.groups)),
            ("the restored backup", ours.seed or "none", theirs.seed or "none"),
        ]
    for what, one, other in compared:
        if one != other:
            remedy = Remedy.RESTORE_ALL if "backup" in what else Remedy.SAME_SETTINGS
            return (
                f"{ours.node} and {theirs.node} disagree on {what}: {ours.node} has {one!r}, but "
                f"{theirs.node} has {other[:500]!r}; {remedy}"
            )
    if not (ours.founds and theirs.founds):
        return ""
    for group in sorted(ours.records.keys() & theirs.records):
        own, peers = (report.records[group].settings.values for report in (ours, theirs))
        if why := difference(ours.node, own, theirs.node, peers):
            return f"{group and f'groups.{group}: '}{why}; {Remedy.SAME_PARAMETERS}"
    return ""


def admits_restored(member: Report, own: Report) -> bool:
    """Return whether the cluster of `member` is the one that the restore of `own` was meant for.

    The same backup does not prove that: it may have started an earlier cluster too, whose later
    writes the restore is to discard.
    """
    book, entry = member.book, member.book.entries.get(own.node)
    if member.disks.get(own.node) == own.token:
        return True
    is_new = entry is None or entry.state == State.JOINING
    return seed_of(book.id) == own.seed and not own.founds and is_new


# --- the node has storage -------------------------------------------------------------------------


@_rule("another process answers under its name", Action.STOP)
def _namesake(s: Situation) -> BadInput | None:
    why = f"{s.config.node} is already running at {s.namesake}; {Remedy.STOP_ONE}"
    return AlreadyRunning(why) if s.namesake else None


@_rule("`--init` is given, but the directory has storage or a restored backup", Action.STOP)
def _initialised(s: Situation) -> str | bool:
    what = "was restored from a backup" if s.storage is Storage.RESTORED else "already initialised"
    directory = s.config.path(s.config.directory)
    return s.config.init and s.storage is not Storage.EMPTY and (
        f"{directory}: {what}; {Remedy.OMIT_INIT}"
    )  # fmt: skip


@_rule("a peer or this machine knows the storage as a copy or an older state", Action.STOP)
def _outdated(s: Situation) -> ConcurError | None:
    return s.problem if s.storage is Storage.OUTDATED else None


@_rule("the storage is damaged or has diverged, and the protocol cannot recover", Action.STOP)
def _beyond_repair(s: Situation) -> ConcurError | None:
    return None if s.can_recover else s.problem


@_rule("the storage is damaged or has diverged; its files are set aside", Action.RECOVER)
def _damaged(s: Situation) -> bool:
    return s.storage in (Storage.DAMAGED, Storage.DIVERGED)


@_rule("it was just upgraded, and no peer has confirmed its settings", Action.WAIT)
def _unconfirmed(s: Situation) -> str:
    return s.unconfirmed and (
        f"waiting for a running peer, or the files of a majority, to confirm {s.unconfirmed}; "
        f"{Remedy.START_MISSING}, with the values that the cluster has had"
    )


@_rule("the storage is intact", Action.RESTART)
def _intact(s: Situation) -> bool:
    return s.storage is Storage.INTACT


# --- it is told not to ask ------------------------------------------------------------------------


@_rule("`--init` is given, but a node of an existing cluster has connected", Action.STOP)
def _initialised_again(s: Situation) -> str | bool:
    return s.config.init and bool(s.caller) and (
        f"{s.caller} counts {s.config.node} as a node of its cluster; {Remedy.REJOIN}. For a new "
        f"cluster, {Remedy.STOP_STRAY}"
    )  # fmt: skip


@_rule("`--init` is given", Action.INITIALISE)
def _initialise(s: Situation) -> bool:
    return s.config.init and (s.settled or not s.asks)


@_rule("it is empty, the nodes are r1 to rN, and no option is given", Action.RECOVER)
def _lost_disk(s: Situation) -> bool:
    return not s.asks and s.can_recover


@_rule("the same, but the protocol cannot recover", Action.STOP)
def _lost_for_good(s: Situation) -> str | bool:
    return not s.asks and (
        f"{s.config.path(s.config.directory)}: no such directory, or empty; expected the storage "
        f"of {s.config.node}, which {s.protocol.label} cannot recover; {Remedy.BOOTSTRAP}"
    )


# --- a node of an existing cluster has answered ---------------------------------------------------


@_rule("it is restored, and a peer runs a cluster that the restore is to replace", Action.WAIT)
def _old_cluster(s: Situation) -> str | None:
    if s.member and s.storage is Storage.RESTORED and not admits_restored(s.member, s.own):
        return (
            f"waiting for {s.member.node}, which runs another cluster. To restore, "
            f"{Remedy.RESTORE_ALL}. Only if that cluster still serves and you want to keep it, "
            f"{Remedy.REJOIN}"
        )
    return None


@_rule("a member refuses it", Action.STOP)
def _refused(s: Situation) -> str | None:
    if s.member and s.member.refusal:
        return f"{s.member.node} refuses {s.config.node}: {s.member.refusal:.500}"
    return None


@_rule("the cluster does not list it, and it has no `join` or cannot be added", Action.STOP)
def _unknown(s: Situation) -> str | None:
    config, grows = s.config, s.protocol.tags.membership
    if not s.member or s.entry or (config.join and grows):
        return None
    why = f"{config.node} is not a node of cluster {config.cluster}, which has "
    why += ", ".join(s.member.book.nodes)
    if grows:
        return f"{why}; to add it, {Remedy.JOIN}"
    return f"{why}, and {config.protocol} never changes its members"


@_rule("the cluster has not added it yet", Action.WAIT)
def _not_added(s: Situation) -> str | None:
    name = s.config.node
    why = f"waiting to be added: {Remedy.ADD} {name} {s.config.nodes[name]}"
    return why if s.member and not s.entry else None


@_rule("the cluster has removed it", Action.STOP)
def _removed(s: Situation) -> BadInput | None:
    gone = s.entry and s.entry.state == State.REMOVED
    return removed(s.config.node, s.config.cluster) if gone else None


@_rule("the cluster has it at another address", Action.WAIT)
def _not_moved(s: Situation) -> str | None:
    if not s.entry or s.reachable:
        return None
    name = s.config.node
    return (
        f"waiting to be moved: the cluster has {name} at {s.entry.address}; {Remedy.MOVE} {name} "
        f"{s.config.nodes[name]}"
    )


@_rule("it lacked only its address book, and takes the member's", Action.RESTART)
def _relisted(s: Situation) -> bool:
    return bool(s.member) and s.storage is Storage.UNLISTED


@_rule("the cluster was founded with this disk", Action.FOLLOW)
def _founder(s: Situation) -> bool:
    return s.is_founder


@_rule("the cluster exists, and the protocol cannot recover a lost disk", Action.STOP)
def _too_late(s: Situation) -> str | bool:
    return bool(s.member) and not s.can_recover and (
        f"{s.config.path(s.config.directory)}: empty, but the cluster exists, and "
        f"{s.protocol.label} cannot recover a node that has lost its storage; put that directory "
        "back, or create a new cluster"
    )  # fmt: skip


@_rule("the cluster exists", Action.RECOVER)
def _late(s: Situation) -> bool:
    return bool(s.member)


# --- no cluster has answered ----------------------------------------------------------------------


@_rule("a listed node has other settings, or another backup", Action.STOP)
def _disagrees(s: Situation) -> str:
    return s.disagreement


@_rule("an unlisted node of an existing cluster has connected", Action.WAIT)
def _called(s: Situation) -> str | bool:
    return bool(s.caller) and (
        f"{s.caller} counts {s.config.node} as a node of its cluster; to return there, "
        f"{Remedy.JOIN}. For a new cluster, {Remedy.STOP_STRAY}, and restart this node"
    )


@_rule("it has `join` or lacks `--bootstrap`, or a listed node is missing", Action.WAIT)
def _incomplete(s: Situation) -> str | None:
    if s.config.init or s.tokens.keys() == s.config.nodes.keys():
        return None
    if s.config.join:
        advice = f"if that node is gone, {Remedy.JOIN}. To found a cluster, {Remedy.LIST_ALL}"
    elif s.storage is Storage.RESTORED:
        advice = Remedy.RESTORE_MISSING
    elif s.restoring:
        return f"waiting for the backup that {s.restoring} has restored; {Remedy.RESTORE_ALL}"
    else:
        advice = Remedy.START_MISSING if s.own.founds else Remedy.BOOTSTRAP
    return f"waiting for {', '.join(sorted(s.missing)) or 'another node'}; {advice}"


@_rule("all listed nodes are empty, and it is not the first by name", Action.WAIT)
def _not_first(s: Situation) -> str | bool:
    first = s.config.founders[0]
    return not s.config.init and s.config.node != first and (
        f"waiting for {first} to found the cluster"
    )  # fmt: skip


@_rule("it would found a cluster, but its storage vanished while it last ran", Action.STOP)
def _displaced(s: Situation) -> str | bool:
    return s.settled and s.storage is Storage.EMPTY and s.displaced and (
        f"{s.config.path(s.config.directory)}: its storage was deleted or moved while the node "
        f"ran; put it back, or else {FOUND_ANEW} {s.displaced}"
    )  # fmt: skip


@_rule("all listed nodes were empty twice in a row, and no other has connected", Action.FOUND)
def _found(s: Situation) -> bool:
    return s.settled


@_rule("it is starting, and no row above applies", Action.WAIT)
def _unsettled(s: Situation) -> str:
    return "listening for nodes of an existing cluster"


# --- the node is running --------------------------------------------------------------------------


@_rule("a peer keeps hearing from another process with its name", Action.STOP, Evidence)
def _duplicate(e: Evidence) -> BadInput | None:
    return AlreadyRunning(f"{e.namesake}; {Remedy.STOP_ONE}") if e.namesake else None


@_rule("a peer has seen it with later or other storage", Action.RETIRE, Evidence)
def _rolled_back(e: Evidence) -> str:
    return e.outdated


@_rule("the cluster removes it", Action.STOP, Evidence)
def _left(e: Evidence) -> BadInput | None:
    return removed(e.config.node, e.config.cluster) if e.removed else None


@_rule("a peer's cluster was restored from this one's backup, or later", Action.STOP, Evidence)
def _replaced(e: Evidence) -> str:
    for peer, theirs in e.strangers:
        later = seed_of(e.own.id) and seed_of(theirs.id) and e.own.id < theirs.id != e.replaces
        if peer in e.book.nodes and (theirs.replaces == e.own.id or later):
            return (
                f"{peer} is in a restored cluster that replaces this one. To give up this "
                f"cluster's later writes and enter that, {Remedy.REJOIN}. Otherwise, "
                f"{Remedy.STOP_STRAY}, and restart this node"
            )
    return ""


@_rule("a node that a restore left out has restored the same backup earlier", Action.STOP, Evidence)
def _twin(e: Evidence) -> str:
    return e.twin and (
        f"{e.twin} runs another cluster from the same backup, and the two share no later writes; "
        f"{Remedy.STOP_STRAY}, and restart this node"
    )


@_rule("it was not restored, and an unknown node with another ID claims it", Action.STOP, Evidence)
def _claimed(e: Evidence) -> str:
    for peer, theirs in e.strangers:
        if theirs.calls and peer not in e.book.entries and not seed_of(e.own.id):
            return (
                f"{peer} counts {e.config.node} as a node of cluster {theirs.id}, but this storage "
                f"has {e.own.id}, and the two share no writes. If {peer} is left over, "
                f"{Remedy.STOP_STRAY}, and restart this node. To give up this cluster's "
                f"writes instead, {Remedy.REJOIN}"
            )
    return ""


@_rule("most nodes have other first voters", Action.STOP, Evidence)
def _other_founders(e: Evidence) -> str | bool:
    most = 2 * len(e.other_founders) > len(e.book.nodes)
    return most and f"{min(e.other_founders)}; {Remedy.REJOIN}"


def _other_settings(e: Evidence, basis_min: int) -> dict[str, str]:
    """Return the difference, for each peer of this cluster with other settings of such a basis."""
    own = e.own.settings
    return {
        peer: why
        for peer, theirs in e.linked.items()
        if e.own.id in ("", theirs.id) and own.taking(theirs.settings).basis >= basis_min
        if (why := difference(e.config.node, own.values, peer, theirs.settings.values))
    }


@_rule(
    "its settings are not fixed, and its peers have better confirmed ones", Action.EXIT, Evidence
)
def _outranked(e: Evidence) -> ConcurError | None:
    others = _other_settings(e, e.own.settings.basis + 1)
    if others and (e.own.id or any(is_majority({*others}, group) for group in e.voters)):
        return ConcurError(f"{min(others.values())}; start it again, and it takes those values")
    return None


@_rule("a majority of the members has another cluster ID", Action.STOP, Evidence)
def _outvoted(e: Evidence) -> str:
    ids = {p: r.id for p, r in e.linked.items()} | {p: m.id for p, m in e.met.items() if m.separate}
    for peer, why in e.ignored.items():
        holders = {other for other, id in ids.items() if id == ids.get(peer) not in ("", e.own.id)}
        if any(is_majority(holders, group) for group in e.voters):
            return (
                f"this storage does not belong to the cluster of {', '.join(sorted(holders))}: "
                f"{why}. To enter that cluster, {Remedy.REJOIN}"
            )
    return ""


@_rule("a majority of the members has fixed other settings", Action.STOP, Evidence)
def _founded_otherwise(e: Evidence) -> str | bool:
    others = _other_settings(e, Basis.FIXED)
    values = {peer: e.linked[peer].settings.values for peer in others}
    alike = ({peer for peer in values if values[peer] == each} for each in values.values())
    return any(is_majority(peers, group) for peers in alike for group in e.voters) and (
        f"{min(others.values())}, and votes under other values are void; {Remedy.REJOIN}"
    )


@_rule("a majority has another state, and can do without it", Action.CONDEMN, Evidence)
def _diverged(e: Evidence) -> str:
    names = ", ".join(e.other_state)
    return names and f"its state differs from that of the majority ({names})"


@_rule("it is running, and no row above applies", Action.RUN, Evidence)
def _running(e: Evidence) -> bool:
    return True
