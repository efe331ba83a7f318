"""Names and configurations."""

from typing import Annotated, ClassVar

import msgspec

from concur.effects import Snapshot
from concur.quorums import Quorums, joint, majority

Name = Annotated[str, msgspec.Meta(pattern=r"\A[^#]{0,256}(#[0-9]{1,15})?\Z")]
"""Who votes: `r3`, or `r3#7` if the memory of r3 began anew in incarnation 7 (membership.py)."""


def name_of(server: str, born: int) -> Name:
    return f"{server}#{born}" if born else server


def server_of(name: Name) -> str:
    """The address at which the bearer of `name` lives, or lived."""
    return name.partition("#")[0]


def born_of(name: Name) -> int:
    """The incarnation in which the memory of `name` began; 0 for one who began as new."""
    return int(name.partition("#")[2] or 0)


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """Who votes and who only follows. While `old` is not empty, it is the C_old,new of section 6:
    everything takes a majority of `old` and a majority of `voters`."""

    voters: tuple[Name, ...]
    old: tuple[Name, ...] = ()
    learners: tuple[Name, ...] = ()

    unordered_: ClassVar[tuple[str, ...]] = ("voters", "old", "learners")

    @property
    def quorums(self) -> Quorums:
        new = majority(self.voters)
        return joint(majority(self.old), new) if self.old else new

    @property
    def names(self) -> tuple[Name, ...]:
        return tuple(dict.fromkeys((*self.voters, *self.old, *self.learners)))

    def votes(self, name: Name) -> bool:
        return name in self.voters or name in self.old

    def name_at(self, server: str) -> Name:
        """Under which name `server` belongs to it, "" if it does not; the newest of two."""
        found = [name for name in self.names if server_of(name) == server]
        return max(found, key=born_of, default="")

    @property
    def members(self) -> tuple[str, ...]:
        return tuple(server_of(name) for name in self.voters)


def configuration_in(snapshot: Snapshot) -> tuple[int, Configuration]:
    """What `Logged.membership` has put into it."""
    at, *words = snapshot.members
    names: dict[str, list[Name]] = {"voter": [], "old": [], "learner": []}
    for word in words:
        kind, _, name = word.partition(" ")
        names[kind].append(name)
    return int(at), Configuration(*(tuple(names[kind]) for kind in ("voter", "old", "learner")))
