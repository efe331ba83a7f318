"""The commands of the Redis machine that apply to several kinds of collection."""

from itertools import chain

from concur._internal.steps import Steps, map_pages
from concur.machines.redis import lists, sets, sorted_sets
from concur.machines.redis import queue_commands as q
from concur.machines.redis.collections import Applied, Handlers, SlicedHandlers, bounded, load, scan
from concur.machines.redis.commands import ListPop
from concur.machines.redis.keyspace import Keyspace
from concur.machines.redis.library_commands import PopMany


def _scan(state: Keyspace, c: q.ScanMembers) -> Steps[Applied]:
    cursor, found = yield from scan(load(state, c.key, c.kind).items, c.cursor, c.match, c.count)
    if c.kind == "set":
        return state, (cursor, *bounded(tuple(found)))
    scores = yield from map_pages(lambda page: map(sorted_sets.score_text, page), [*found.values()])
    pairs = zip(found, scores, strict=True)
    return state, (cursor, *bounded(tuple(chain.from_iterable(pairs))))


def _remove(state: Keyspace, c: q.RemoveMembers) -> Applied:
    if c.kind == "set":
        return sets.change(state, c.key, c.items, False)
    return sorted_sets.remove(state, c.key, c.items)


def _pop_first(state: Keyspace, c: q.PopFirst | PopMany) -> Steps[Applied]:
    count = c.count if type(c) is PopMany else 1
    for key in c.keys:
        if c.end in ("left", "right"):
            after, found = lists.pop(state, ListPop(key, count, c.end == "left"))
        else:
            after, found = yield from sorted_sets.pop(
                state, q.SortedPop(key, count, c.end == "max")
            )
        if found:
            return after, (key, *found)
    return state, None


STEPS: SlicedHandlers = {q.ScanMembers: _scan, q.PopFirst: _pop_first, PopMany: _pop_first}
APPLY: Handlers = {q.RemoveMembers: _remove}
