"""Take a node with empty storage into a cluster: found a new one, or meet one that exists.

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

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from concur.errors import BadInput, DefiniteError
from concur.messages import decode, encode
from concur.serve import cluster_id
from concur.serve.backup import seed
from concur.serve.config import NodeConfig
from concur.serve.description import Question, Report, ask
from concur.serve.members import book as books
from concur.serve.members.book import Book, State, Stored
from concur.serve.net.query import NoAnswer
from concur.serve.peers import Removed
from concur.serve.storage import identity, layout
from concur.serve.storage.disk import Damaged, Disk, Missing
from concur.serve.system.environment import env
from concur.serve.topology import in_order

if TYPE_CHECKING:
    from concur.serve.server import Server

log = logging.getLogger("concur.serve")

POLL_S, POLL_S_MAX = 0.02, 0.25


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
            return (
                f"{ours.node} and {theirs.node} disagree on {what}: {ours.node} has {one!r}, but "
                f"{theirs.node} has {other[:500]!r}; expected the same on every node"
            )
    return ""


def removed(config: NodeConfig) -> Removed:
    """Return the error that stops a removed node."""
    return Removed(
        f"{config.node} was removed from cluster {config.cluster}, and cannot return; to use this "
        "machine again, join with a new name and an empty directory"
    )


def answer(server: "Server", body: bytes, names: frozenset[str] | None) -> bytes:
    """Answer a query at a running node, and add the asker if it wants to join.

    With TLS, only the operator adds nodes, because a client's certificate must not yield a vote.
    """
    question, report = decode(body, Question), server.report()
    if question.seed:
        return server.seed.chunk(question.seed, question.offset) if server.seed else b""
    if question.ordinary and (why := server.needs_program()):
        return encode(replace(report, refusal=why))
    asker = question.report
    if asker and question.join and names is None and not disagreement(report, asker):
        entry = asker.book.entries.get(asker.node)
        if entry and asker.node not in report.book.entries:
            try:
                server.changes.begin_add(asker.node, entry.address)
            except (BadInput, DefiniteError) as error:
                return encode(replace(report, refusal=str(error)))
    return encode(server.report())


async def prepare(server: "Server") -> tuple[Stored, bool]:
    """Return the node's address book, from its storage, its peers or its configuration.

    The second result is True if the node has met a cluster and has no storage yet. Raises
    BadInput or OSError.
    """
    config = server.config
    disk = Disk(config.path(config.directory))
    restored = (disk.directory / layout.SEED).exists()
    asks = config.bootstrap or bool(config.join) or not config.numbered or restored
    try:
        disk.prepare(create=asks)
    except Missing:
        return Stored(Book.of(config)), False
    try:
        empty = is_empty(disk)
        stored = None if empty else _read_book(disk)
        lost = empty or config.join or layout.NODES in disk.names()  # else it predates the book
        if stored is not None or not (asks and lost):
            return stored or Stored(Book.of(config)), False
        token = identity.token(disk, server.identity) if empty else env.token()
        backup = seed.find(disk.directory) if empty else None
        if backup is not None:
            seed.check_fits(backup, server.protocol, config.machine, bool(config.groups))
        stored = await Newcomer(server, token, empty, backup.digest if backup else "").run()
        books.write(disk, stored)
        if stored.disks.get(config.node) != token:
            return stored, empty
        cluster_id.write(disk, cluster_id.Record("new", stored.book.id, founded=True))
    finally:
        disk.release()
    server.found(stored)
    return stored, False


def is_empty(disk: Disk) -> bool:
    """Return whether no node has ever run on the files in `disk`."""
    if layout.IDENTITY in disk.names():
        return identity.is_initialising(disk)
    return not any(layout.is_own(n) and not n.endswith(".part") for n in disk.names())


def _read_book(disk: Disk) -> Stored | None:
    try:
        return books.read(disk)
    except Damaged:
        log.error("%s: %s is damaged, and will be fetched from the peers", disk, layout.NODES)
        return None


class Newcomer:
    """A node that does not know its cluster yet. It answers queries, and polls the other nodes."""

    def __init__(self, server: "Server", token: str, empty: bool, digest: str = "") -> None:
        config = server.config
        self.server, self.config = server, config
        founds = empty and (config.bootstrap or bool(digest)) and not config.join
        self.report = replace(server.report(), token=token, founds=founds, seed=digest)
        self.transport = server.make_transport(
            (config.node,), answer=self._answer, receive=self._receive
        )
        self._listening = {config.peers_address}
        self._disagreement = ""
        self._learned: dict[str, str] = {}

    async def run(self) -> Stored:
        """Wait until this node has founded or met a cluster. Raises BadInput."""
        try:
            await self.transport.listen(self.config.peers_address)
            return await self._poll()
        finally:
            await self.transport.close()

    async def _poll(self) -> Stored:
        config, pause_s = self.config, POLL_S
        others = {at: name for name, at in config.nodes.items() if name != config.node}
        others = dict.fromkeys(config.join, "") | others
        tokens_before: dict[str, str] = {}
        while True:
            reports, missing = await self._round(others | self._learned)
            member = next((report for report in reports if not report.token), None)
            tokens = {r.node: r.token for r in (self.report, *reports) if r.founds}
            if member is not None:
                if member.refusal:
                    raise BadInput(f"{member.node} refuses {config.node}: {member.refusal:.500}")
                if not (why := await self._obstacle(member.book)):
                    return Stored(member.book, disks=member.disks)
            elif self._disagreement:
                raise BadInput(self._disagreement)
            elif tokens.keys() != config.nodes.keys():
                missing += [
                    f"{r.node} (empty, and not bootstrapping)" for r in reports if not r.founds
                ]
                why = f"waiting for {', '.join(sorted(missing)) or 'another node'}"
                if config.join:
                    why += "; if that node is gone, give `join` the address of a current member"
                elif not self.report.founds:
                    why += "; to found a cluster, start with --bootstrap"
            elif config.node != config.founders[0]:
                why = f"waiting for {config.founders[0]} to found the cluster"
            elif tokens == tokens_before:
                log.info("%s: every node is empty; founding %s", config.node, config.cluster)
                id = seed.new_id(self.report.seed)
                return Stored(replace(self.report.book, id=id), disks=tokens)
            else:
                tokens_before = tokens
                continue
            if why != self.server.waiting:
                self.server.waiting = why
                log.info("%s: %s", config.node, why)
            await asyncio.sleep(pause_s)
            pause_s = min(1.2 * pause_s, POLL_S_MAX)

    async def _round(self, others: dict[str, str]) -> tuple[list[Report], list[str]]:
        """Return the reports, and who gave none. A member's report ends the round early."""
        reports: list[Report] = []
        missing: list[str] = []
        question = Question(self.report, bool(self.config.join), ordinary=self.server.ordinary)

        async def collect(address: str, name: str) -> None:
            try:
                report = await ask(address, question, self.transport.client_tls)
            except NoAnswer as error:
                missing.append(f"{name} at {address} ({error})" if name else f"{address} ({error})")
                return
            if why := self._not_restored(report):
                missing.append(f"{name or report.node} at {address} ({why})")
            elif why := disagreement(self.report, report):
                self._disagreement = why
            elif report.token and name not in ("", report.node):
                self._disagreement = f"{address} is {report.node}, expected {name}; check [nodes]"
            else:
                reports.append(report)

        tasks = [asyncio.create_task(collect(*other)) for other in others.items()]
        try:
            for task in asyncio.as_completed(tasks):
                await task
                if any(not report.token for report in reports):
                    break
        finally:
            for pending in tasks:
                pending.cancel()
        return reports, missing

    def _not_restored(self, theirs: Report) -> str:
        """Return why a restored node must wait for this peer, which may be an old member, or ""."""
        if not self.report.seed or theirs.seed:
            return ""
        if theirs.token:
            return "it is empty; stop it and restore the backup there too"
        if cluster_id.seed_of(theirs.book.id) == self.report.seed:
            return ""
        return "it runs another cluster; stop it, move its storage away and restore the same backup"

    def _receive(
        self, group: str, source: str, target: str, path: str, message: "bytes | memoryview"
    ) -> None:
        """Poll a member that connects too, if its book shows all the `join` peers as removed.

        Any other sender may be left over from an earlier cluster. With TLS, it may hold a mere
        client's certificate.
        """
        if group != books.ROUTE or not self.config.join or self.transport.server_tls:
            return
        book = decode(bytes(message), books.Gossip).book
        if book and source in book.nodes and self.config.node in book.nodes:
            gone = {book.entries[name].address for name in book.named(State.REMOVED)}
            if gone.issuperset(self.config.join):
                self._learned = {book.nodes[source]: source}

    def _answer(self, body: bytes, names: frozenset[str] | None) -> bytes:
        """Report to the asker. If the two disagree, both stop, since either may be wrong."""
        question = decode(body, Question)
        if question.seed:
            return b""
        theirs = question.report
        if theirs and theirs.node in self.config.nodes and (names is None or theirs.node in names):
            why = "" if self._not_restored(theirs) else disagreement(self.report, theirs)
            self._disagreement = self._disagreement or why
        return encode(self.report)

    async def _obstacle(self, book: Book) -> str:
        """Return why this node cannot enter the cluster of `book` yet. Raises BadInput if never."""
        config, entry = self.config, book.entries.get(self.config.node)
        name, address = config.node, config.nodes[config.node]
        if entry is None:
            if not self.server.protocol.tags.membership:
                raise BadInput(
                    f"{name} is not a node of cluster {config.cluster}, which has "
                    f"{', '.join(book.nodes)}, and {config.protocol} never changes its members"
                )
            if config.join:
                return f"waiting to be added: run concur admin add {name} {address}"
            raise BadInput(
                f"{name} is not a node of cluster {config.cluster}, which has "
                f"{', '.join(book.nodes)}; to add it, give it one of their addresses to join"
            )
        if entry.state == State.REMOVED:
            raise removed(config)
        if entry.address == address or await self._is_at(entry.address):
            return ""
        return (
            f"waiting to be moved: the cluster has {name} at {entry.address}; run concur admin "
            f"move {name} {address}"
        )

    async def _is_at(self, address: str) -> bool:
        """Return whether peers reach this process at `address`. Raises BadInput for a namesake."""
        if self.config.listen.peers is None and address not in self._listening:
            with suppress(BadInput):  # it is another machine's address, or in use
                await self.transport.listen(address)
                self._listening.add(address)
        try:
            there = await ask(address, Question(), self.transport.client_tls)
        except NoAnswer:
            return False
        if there.node == self.config.node and there.token != self.report.token:
            raise BadInput(f"{there.node} is already running at {address}; choose another name")
        return there.token == self.report.token
