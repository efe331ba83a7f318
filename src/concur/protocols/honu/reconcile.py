"""Both sides of a pull: descending two hash trees to the keys in which they differ.

The puller keeps a stack of the nodes that differ. The constants bound each message, the work of
each step, and the stack.
"""

from collections.abc import Container, Iterable

from concur.errors import ConcurError
from concur.messages import digest, encode
from concur.parts.engine import Table
from concur.protocols.honu.batches import BATCH_BYTES_MAX, BATCH_KEYS_MAX, Batch, load, name_of
from concur.protocols.honu.messages import Offer, Summary
from concur.protocols.honu.pull_messages import Probe, Pull, PullReply
from concur.protocols.honu.records import Records
from concur.protocols.honu.summaries import DIGITS, POSITION_DIGITS, Tree, differing
from concur.protocols.honu.versions import (
    VALUE_BYTES_MAX,
    covers,
    current,
    has_room,
    is_qualified,
    show,
)

PROBES_MAX = 64
"""Nodes in one request."""
HELD_MAX = 32
"""A puller lists its keys under a node if it has at most this many."""
OFFERS_MAX = 256
"""Keys in one reply, and keys that the source looks at under one node."""
ROWS_MAX = 2048
"""Keys that the source looks at for one request, after which it leaves the other probes."""
ALONE_BYTES = 32 << 10
"""Larger offers under one node get a reply to themselves, so every pull names the same parcel."""
REWRITTEN_BYTES_MAX = 64 << 20
"""Up to this size, a batch travels with the later values of its keys that were collected."""
VERSION_BYTES = 96
"""About the encoded size of a version, which counts toward the size of a reply."""

TreeNode = tuple[bytes, bytes]
"""The prefix of a tree, and a path in it."""


def descend(records: Records, node: TreeNode, theirs: bytes, peer: Summary) -> list[TreeNode]:
    """Return the children of `node` that differ from the peer's digests `theirs`."""
    prefix, path = node
    differ = list(differing(Tree(records.table, prefix).children(path), theirs))
    # A peer lacks a key that it has seen only by collection, or if the key's writer was rolled
    # back. The search for the latter waits until the peer is not simply behind.
    if any(empty for _, empty in differ) and not peer.state.floor and _is_behind(records, peer):
        differ = [each for each in differ if not each[1]]
    found = [(prefix, path + digit) for digit, _ in differ]
    # In another order for each peer, so that concurrent pulls do not fetch the same keys.
    return sorted(found, key=lambda child: digest(peer.settings.replica.encode() + child[1]))


def _is_behind(records: Records, peer: Summary) -> bool:
    theirs = dict(peer.state.known)
    return not all(covers(theirs, dot) for dot in records.known())


def probe(table: Table, node: TreeNode) -> Probe:
    """Return the question about `node`."""
    prefix, path = node
    held = Tree(table, prefix).keys(path, HELD_MAX + 1)
    listed = len(held) <= HELD_MAX or len(path) == POSITION_DIGITS
    return Probe(prefix, path, tuple(held.items()) if listed else None)


def probes(table: Table, nodes: Iterable[TreeNode], bytes_max: int) -> tuple[Probe, ...]:
    """Return the questions about the first of `nodes`, until they exceed `bytes_max`."""
    found = []
    for node in nodes:
        found.append(probe(table, node))
        bytes_max -= len(encode(found[-1]))
        if bytes_max < 0:
            break
    return tuple(found)


def is_valid(probes: Iterable[Probe], prefixes: Container[bytes]) -> bool:
    """Return whether `probes` are well formed, and ask only about trees with those `prefixes`."""
    return all(
        each.prefix in prefixes
        and not each.path.strip(DIGITS)
        and len(each.path) <= POSITION_DIGITS - (each.held is None)
        for each in probes
    )


def answer(records: Records, pull: Pull, bytes_max: int) -> PullReply:
    """Answer as many probes as fit in one reply, and at least one."""
    ours, theirs = dict(records.known()), dict(pull.known)
    children: list[bytes | None] = []
    offers: list[Offer] = []
    batches: dict[bytes, Batch] = {}
    rows = size = 0
    for each in pull.probes[:PROBES_MAX]:
        tree = Tree(records.table, each.prefix)
        found, cost = None, 0
        needed = dict(batches)
        if each.held is not None:
            keys = tree.keys(each.path, OFFERS_MAX + 1)
            rows += len(keys)
            divisible = len(each.path) < POSITION_DIGITS
            if len(keys) <= OFFERS_MAX or not divisible:
                held = dict(each.held)
                differ = [key for key in {**keys, **held} if keys.get(key) != held.get(key)]
                wanted = [
                    key
                    for key in differ
                    if not all(covers(theirs, dot) for dot in keys.get(key, ()) if dot[0])
                    or any(covers(ours, dot) for dot in held.get(key, ()) if dot[0])
                ]  # in the others only the puller is ahead
                found, cost = _read(records, pull, wanted, needed, bytes_max if divisible else None)
                for key, revisions in found or ():
                    # A key leaves the trees with its row. The puller would take it for deleted.
                    if not revisions and key in keys:
                        raise ConcurError(
                            f"the store is damaged: it lacks the key {show(key)}, which its hash "
                            "tree has; restore a backup, or start again in an empty directory"
                        )
        if found is not None:
            full = size + cost > bytes_max or len(offers) + len(found) > OFFERS_MAX
            if offers and (full or cost > ALONE_BYTES):
                break
            offers += found
            batches = needed
            size += cost
        children.append(None if found is not None else tree.children(each.path))
        if rows >= ROWS_MAX or cost > bytes_max or (found and cost > ALONE_BYTES):
            break
    return PullReply(pull.request, tuple(children), tuple(offers), None, tuple(batches.values()))


def _read(
    records: Records,
    pull: Pull,
    keys: list[bytes],
    batches: dict[bytes, Batch],
    bytes_max: int | None,
) -> tuple[list[Offer] | None, int]:
    """Return the offers of `keys` and their size; None if there are several and they are large.

    Add the atomic batches that the puller needs to `batches`. The keys of one count as one offer.
    """
    table, theirs = records.table, dict(pull.known)
    offers: list[Offer] = []
    size, parts, queue, queued = 0, set(), list(keys), set(keys)
    for at, key in enumerate(queue):
        revisions = current(table, key)
        if at >= len(keys) and revisions and size > REWRITTEN_BYTES_MAX:
            continue  # a later reply has it
        offers.append((key, revisions))
        size += len(key) + sum([len(each.value) + VERSION_BYTES for each in revisions])
        version = revisions[0].version if revisions else None
        name = key
        if version and version.batch and not covers(theirs, version.dot):
            name = name_of(version)
            if name not in batches and (stored := load(table, version)):
                batch = batches[name] = _to_send(records, stored, pull.puller)
                # The puller may hold what a collected write replaced, and must drop it at once.
                queue += [gone for gone in batch.collected if gone not in queued]
                queued.update(batch.collected)
                size += len(encode(batch))
        if at < len(keys):
            parts.add(name)
        if bytes_max is not None and size > bytes_max and len(parts) > 1:
            return None, size
    return offers, size


def _to_send(records: Records, batch: Batch, puller: str) -> Batch:
    """Return `batch` without the writes that `puller` does not hold, or that must not return."""
    scope = records.scope_shared_with(puller)
    writes, gone = [], list(batch.collected)
    for key, write in batch.writes:
        held, rank = current(records.table, key), records.settings.conflicts_of(key).rank
        if held and rank(key, held[0].version) >= rank(key, write.version):
            writes.append((key, write))
        else:  # the tombstone that would beat the write at the puller no longer exists
            gone.append(key)
    outside = [key for key in (*dict(writes), *gone) if not key.startswith(scope)]
    return Batch(
        tuple([write for write in writes if write[0].startswith(scope)]),
        tuple([key for key in gone if key.startswith(scope)]),
        (*batch.withheld, *outside),
    )


def fits(reply: PullReply, nodes: tuple[TreeNode, ...]) -> bool:
    """Return whether `reply` can be the answer about `nodes`."""
    return 0 < len(reply.children) <= len(nodes) and all(
        digests is None or len(path) < POSITION_DIGITS
        for (_, path), digests in zip(nodes, reply.children, strict=False)
    )


def are_valid(
    offers: tuple[Offer, ...], prefixes: tuple[bytes, ...], batches: tuple[Batch, ...] = ()
) -> bool:
    """Return whether a replica can have written `offers` and `batches`, under `prefixes`."""
    for batch in batches:
        names = {each.version.batch and name_of(each.version) for _, each in batch.writes}
        keys = len(batch.writes) + len(batch.collected) + len(batch.withheld)
        size = sum([len(each.value) for _, each in batch.writes])
        if len(names) != 1 or 0 in names or keys > BATCH_KEYS_MAX or size > BATCH_BYTES_MAX:
            return False
    offers += tuple([(key, (each,)) for batch in batches for key, each in batch.writes])
    return all(key.startswith(prefixes) and is_qualified(key) for key, _ in offers) and all(
        len(each.value) <= VALUE_BYTES_MAX and has_room(each.version.counter)
        for _, revisions in offers
        for each in revisions
    )
