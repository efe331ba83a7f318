"""`Profile`: a protocol that stands for another product in the simulator, such as etcd."""

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar, NamedTuple

from concur.base import parameter
from concur.messages import Message
from concur.parts.parameters import HeartbeatProtocol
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
    ports: ClassVar[tuple[int, ...]] = ()
    """The usual ports of a `Member`."""
    suffix: ClassVar[str] = ""
    """That of a configuration file."""

    resets: bool = parameter(
        default=False,
        scope="cluster",
        doc="a crash resets connections, as when a process is killed; false: the host goes silent",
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
    return float(f"{-(-float(digits) // 1)}e{exponent}")


def request_deadline_s(context: SearchContext) -> float:
    """Return a deadline that a request meets without a failure, even if a server pauses."""
    return round_up_s(max(context.client_round_trip_s + 6 * context.round_trip_s, 1.0))


def is_multiple(value: float, unit: float) -> bool:
    """Return whether `value` is a whole number of `unit`s."""
    return abs(value - round(value / unit) * unit) < 1e-9
