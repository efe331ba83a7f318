"""Identify a client by its credential, and decide what it may do."""

import hashlib
import hmac
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from enum import IntEnum
from functools import partial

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
    """One entry of `[users]`, or a caller who was identified as that user."""

    name: str
    role: Role
    groups: frozenset[str]
    certificate: str = ""
    passwords: tuple[bytes, ...] = field(default=(), repr=False, compare=False)
    """The passwords of an entry. A caller has only the one that identified it, if any."""
    names: frozenset[str] = field(default=frozenset(), compare=False)
    """The names in the certificate that identified a caller, if any."""

    def refusal(self, needed: Role | None, group: str) -> str:
        """Return why the user may not make a request that needs a role in `group`, or ""."""
        if group not in self.groups and self != NODE:
            return f"user {self.name} lacks the group {group or FIRST_GROUP!r:.70} in [users]"
        if needed is None:
            return "no role permits this request"
        if self.role < needed:
            return f"user {self.name} has the role {self.role}, but this needs {needed}"
        return ""


NODE = User("", Role.ADMIN, frozenset())
"""A caller with a node's certificate. It is an admin of every group."""

Login = tuple[str, Callable[[bytes], bool]]
"""The name that a caller claims, and a test of whether it has proved a given password."""


class Users:
    """The current users of a process. Until the first `update`, it has none."""

    def __init__(self) -> None:
        self.refused = Counter(peers=0, redis=0, etcd=0, admin=0)
        """The number of refused logins at each port."""
        self.public_members: frozenset[str] = frozenset()
        """The listeners that `security.public_member_list` opens: "etcd", "redis" or both."""
        self.certificates: set[str] = set()
        """Each `certificate` that `[users]` has listed since the process started."""
        self._by_name: dict[str, User] = {}
        self.on_change: list[Callable[[], None]] = []
        """Each port's function that closes the connections of users who are not `current`."""

    def update(self, users: Iterable[User]) -> list[str]:
        """Replace the users, and return the names of those who were added, changed or removed."""
        before = {(user, user.passwords) for user in self._by_name.values()}
        self._by_name = {user.name: user for user in users}
        now = {(user, user.passwords) for user in self._by_name.values()}
        changed = sorted({user.name for user, _ in before ^ now})
        if changed:
            for close_outdated in self.on_change:
                close_outdated()
        return changed

    def list_members_to_all(self, listeners: frozenset[str]) -> None:
        """Apply `security.public_member_list`, and close the connections that depended on it."""
        closed = self.public_members - listeners
        self.public_members = listeners
        if closed:
            for close_outdated in self.on_change:
                close_outdated()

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

    def identify(
        self, login: Login | None = None, names: frozenset[str] = frozenset(),
        nodes: Iterable[str] = (),
    ) -> User | None:  # fmt: skip
        """Return who a caller is, or None if it is unknown. Every port decides with this.

        A `login` decides alone, even if it is wrong. Otherwise the `names` in the caller's verified
        certificate do. One that names a user is that user, and one that names several is unknown.
        Only one that names no user can be a `NODE`, if it names one of `nodes`. A port gives
        those only for a certificate that can serve, or removing a user could make it a node.
        """
        if login is not None:
            name, proves = login
            user = self._by_name.get(name)
            known = user.passwords if user else ()
            # Always test two, so that the time taken does not reveal which users exist.
            proved = [each for each in (*known, b"", b"")[:2] if proves(each) and each]
            return replace(user, passwords=(proved[0],)) if user and proved else None
        if found := self.named_in(names):
            return replace(found[0], passwords=(), names=names) if len(found) == 1 else None
        if not names.isdisjoint(self.certificates):  # revoking a user must not promote it
            return None
        return None if names.isdisjoint(nodes) else replace(NODE, names=names)

    def with_password(self, name: str, password: bytes) -> User | None:
        """Identify a caller that has sent the password itself."""
        return self.identify((name, partial(is_same, password)))

    def named_in(self, names: frozenset[str]) -> list[User]:
        """Return the users whose `certificate` is among `names`."""
        return [u for u in self._by_name.values() if u.certificate and u.certificate in names]

    def is_current(self, caller: User) -> bool:
        """Return whether the credential of `caller` still identifies it, with the same rights."""
        if caller.names:
            return self.named_in(caller.names) == ([] if caller == NODE else [caller])
        user = self._by_name.get(caller.name)
        return user is not None and user == caller and {*caller.passwords} <= {*user.passwords}


def is_same(given: bytes, secret: bytes) -> bool:
    """Compare two secrets in constant time."""
    return hmac.compare_digest(_digest(given), _digest(secret))


def _digest(secret: bytes) -> bytes:
    return hashlib.sha256(secret).digest()  # `compare_digest` does not hide a length
