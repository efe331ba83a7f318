"""Find the strongly connected components of the dependency graph that can be executed."""

from collections.abc import Callable, Iterator

from concur._internal import graphs
from concur.protocols.epaxos.instances import Id


def components(
    root: Id,
    dependencies: Callable[[Id], Iterator[Id]],
    is_committed: Callable[[Id], bool],
    blocked: dict[Id, Id],
) -> Iterator[list[Id]]:
    """Yield the components that `root` reaches, dependencies first, each sorted by id.

    The search ends at the first instance that is not committed or is already in `blocked`. It then
    maps, in `blocked`, each visited instance that must wait to the uncommitted one.
    """

    def successors(id: Id) -> Iterator[Id] | None:
        is_ready = id is root or (id not in blocked and is_committed(id))
        return dependencies(id) if is_ready else None

    waiting: list[Id] = []
    for component in graphs.components((root,), successors, waiting):
        yield sorted(component)
    if waiting:
        blocker = waiting.pop()
        blocked.update(dict.fromkeys(waiting, blocked.get(blocker, blocker)))
