"""`Profile`: a protocol that stands for another product in the simulator, such as etcd."""

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar, NamedTuple

from msgspec.structs import replace

from concur.base import Protocol, Role
from concur.errors import BadInput
from concur.messages import Message
from concur.parts.parameters import HeartbeatProtocol, setting
from concur.search_hints import SearchContext


class Member(NamedTuple):
    """A server's host, and its ports for clients, peers and elections."""

    host: str
    ports: tuple[int, ...]
    votes: bool = True


class Profile(HeartbeatProtocol):
    """One of Concur's protocols with the defaults and the client path of a real product.

    Its parameters are only the `settable` ones, so advice uses nothing that the product lacks.
    None of these products returns leadership to a preferred server.
    """

    product: ClassVar[str] = ""
    """The name and the version whose sources the profile follows."""
    settable: ClassVar[tuple[str, ...]] = ()
    heartbeats_per_tick: ClassVar[int] = 1
    ports: ClassVar[tuple[int, ...]] = ()
    """The usual ports of a `Member`."""
    suffix: ClassVar[str] = ""
    """That of a configuration file."""

    resets: bool = setting(
        False,
        "a crash resets connections, as when a process is killed; false: the host goes silent",
        scope="cluster",
    )
    snapshot_every = 100_000
    log_entries_max = 10**9
    pipeline_max = 4096

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        shared = "heartbeat_s", "election_timeout_s", "deadline_s", "snapshot_every", "resets"
        cls.parameters = {name: cls.parameters[name] for name in (*shared, *cls.settable)}

    @property
    def failover_s(self) -> float:
        """About how long a failover takes. Clients notice a lost request only at its deadline."""
        return max(self.election_timeout_s[1], self.deadline_s / 2)

    def wire_bytes(self, message: Message) -> int | None:
        """Return the size of the product's counterpart of a message; None if it is about equal."""
        return None

    def roles(self) -> tuple[Role, ...]:
        """Return the servers and the clients, which all connect over TCP."""
        return tuple(replace(role, links="stream") for role in Protocol.roles(self))

    def require_whole_ticks(self) -> None:
        """Raise BadInput unless the product's configuration can express these timeouts."""
        tick_s, timeout_s = self.heartbeats_per_tick * self.heartbeat_s, self.election_timeout_s[0]
        if not (_is_multiple(tick_s, 0.001) and _is_multiple(timeout_s, tick_s)):
            raise BadInput(
                f"{self.label}: heartbeat_s gives a tick of {tick_s:g} s, and election_timeout_s "
                f"is {timeout_s:g}; expected whole milliseconds, and a whole number of ticks"
            )

    def searched_heartbeat_s(self, least_s: float) -> float:
        """Return the heartbeat that the caller has set, or else a round one for the network."""
        is_set = self.heartbeat_s != self.parameters["heartbeat_s"].default
        return self.heartbeat_s if is_set else round_up_s(least_s)

    def configuration(self, node: str, members: Mapping[str, Member], storage: str) -> str:
        """Return the product's own configuration file for `node`. Raises BadInput."""
        raise NotImplementedError

    def instructions(self, node: str) -> Iterable[str]:
        """Yield the steps that start `node` from its file."""
        raise NotImplementedError

    def client_advice(self) -> str:
        """Return how to set up the clients that the profile simulates."""
        raise NotImplementedError

    def stalled_by(self, replicas: int) -> tuple[str, ...] | None:
        return None


def round_up_s(seconds: float) -> float:
    """Round up to one significant digit, so that multiples are round numbers too."""
    digits, exponent = f"{seconds:e}".split("e")
    whole, fraction = divmod(float(digits), 1)
    return float(f"{whole + (fraction > 0)}e{exponent}")


def request_deadline_s(context: SearchContext) -> float:
    """Return a deadline that a request meets without a failure, even if a server pauses."""
    return round_up_s(max(context.client_round_trip_s + 6 * context.round_trip_s, 1.0))


def _is_multiple(value: float, unit: float) -> bool:
    """Return whether `value` is a whole number of `unit`s."""
    return abs(value - round(value / unit) * unit) < 1e-9
