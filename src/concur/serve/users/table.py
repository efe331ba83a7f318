"""Identify a client by its credential, and decide what it may do."""

import hashlib
import hmac
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field
from enum import IntEnum

FIRST_GROUP = "default"
"""How `[users]` names the first replica group, whose name is "" everywhere else."""


class Role(IntEnum):
    """What a user may do. Each role includes the earlier ones."""

    ANYONE = 0
    """Of a request that needs no credential. No user has it."""
    MONITOR = 1
    READ = 2
    WRITE = 3
    ADMIN = 4

    def __str__(self) -> str:
        return self.name.lower()


@dataclass(frozen=True)
class User:
    """One entry of `[users]`, with its password. It is empty if the user has none."""

    name: str
    role: Role
    groups: frozenset[str]
    certificate: str = ""
    password: bytes = field(default=b"", repr=False)

    def refusal(self, needed: Role | None, group: str) -> str:
        """Return why the user may not make a request that needs a role in `group`, or ""."""
        if group not in self.groups:
            return f"user {self.name} lacks the group {group or FIRST_GROUP!r:.70} in [users]"
        if needed is None:
            return "no role permits this request"
        if self.role < needed:
            return f"user {self.name} has the role {self.role}, but this needs {needed}"
        return ""


class Users:
    """The current users of a process. Until the first `update`, it has none."""

    def __init__(self) -> None:
        self._by_name: dict[str, User] = {}
        self.on_change: list[Callable[[], None]] = []
        """Each port's function that closes the connections of users who are not `current`."""

    def update(self, users: Iterable[User]) -> list[str]:
        """Replace the users, and return the names of those who were added, changed or removed."""
        before, now = self._by_name, {user.name: user for user in users}
        self._by_name = now
        changed = [name for name in before | now if before.get(name) != now.get(name)]
        for close_outdated in self.on_change if changed else ():
            close_outdated()
        return changed

    def named(self, name: str) -> User | None:
        """Return the user `name`. The caller must still verify a credential."""
        return self._by_name.get(name)

    def uses_name(self, name: str) -> bool:
        """Return whether `name` is that of a user, or of a user's certificate."""
        return any(name in (user.name, user.certificate) for user in self._by_name.values())

    def digest(self) -> str:
        """Return a hash by which nodes' users can be compared. No password enters it."""
        users = self._by_name.values()
        listed = sorted((u.name, str(u.role), sorted(u.groups), u.certificate) for u in users)
        return _digest(repr(listed).encode()).hex()[:16]

    def is_current(self, user: User) -> bool:
        """Return whether `user` has been neither removed nor changed."""
        return self._by_name.get(user.name) == user

    def with_password(self, name: str, password: bytes) -> User | None:
        """Return the user `name` if `password` is right. The time taken reveals neither."""
        user = self._by_name.get(name)
        known = user.password if user else b""
        is_right = hmac.compare_digest(_digest(password), _digest(known))
        return user if is_right and known else None

    def with_certificate(self, names: Container[str]) -> User | None:
        """Return the user whom a verified certificate with `names` identifies, if just one."""
        found = [u for u in self._by_name.values() if u.certificate and u.certificate in names]
        return found[0] if len(found) == 1 else None


def _digest(secret: bytes) -> bytes:
    return hashlib.sha256(secret).digest()  # `compare_digest` does not hide a length
