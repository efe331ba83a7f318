"""`Cluster`: the nodes of a protocol, driven by hand, one event at a time.

The simulator lets time decide what happens next. Here the caller does: which letter is delivered,
lost or doubled, which timer rings, who crashes. Transcripts drive a cluster by commands, walks by
dice, and the crash checks systematically. There is no CPU, and a disk syncs at once, so that a
crash here is a crash between two steps; the simulator covers what a slow disk adds (CORE.md, 5).

Time stands still, except that a timer cannot ring before it is due: letting one ring moves the
clock of all to its moment. So every order of timers is possible, as if those that were due earlier
rang late, and uptime, on which leases depend, never lies.
"""

from collections import Counter
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from concur._internal.rng import Stream
from concur.base import Protocol, Role, checked_properties
from concur.effects import (
    CancelTimer,
    Complete,
    Decide,
    Deliver,
    Effect,
    Event,
    Invoke,
    LinkDown,
    LinkUp,
    Multicast,
    Observe,
    Outcome,
    Persist,
    SaveSnapshot,
    Send,
    SetTimer,
    Snapshot,
    SnapshotSaved,
    Start,
    Timer,
    TimerName,
    TurnEnd,
)
from concur.machines import Machine
from concur.manual.reach import Reach
from concur.messages import Message
from concur.node import Config, Node
from concur.parts.membership import OPERATOR
from concur.properties import STANDARD, Broken, Property
from concur.protocols import as_protocol
from concur.runtime.addresses import address, placement, recipients
from concur.runtime.durable import apply_record, loses_state, restored, start_kind
from concur.status import RECOVERED

Key = tuple[str, TimerName]
"""A timer: the path of the node below the root that set it, and its name."""

LOCAL_MAX = 10_000
"""Messages inside a host that one event may set off; more is a loop."""


class Violated(AssertionError):
    """A property does not hold; `property` names it, and the text says where and why."""

    def __init__(self, property: str, reason: str, node: str) -> None:
        super().__init__(f"{property}: {reason} (at {node})")
        self.property = property


class InFlight:
    """A message on its way, numbered in the order of sending. `source` and `to` are addresses."""

    __slots__ = ("message", "number", "source", "stream", "to")

    def __init__(self, number: int, source: str, to: str, message: Message, stream: bool) -> None:
        self.number = number
        self.source = source
        self.to = to
        self.message = message
        self.stream = stream


class NodeSlot:
    """Where a node sits: its disk, its timers, and the inputs of its steps, which are taped."""

    def __init__(self, cluster: "Cluster", id: str, role: Role, host: str, seed: int) -> None:
        self.cluster = cluster
        self.id = id
        self.role = role
        self.host = host
        self.node: Node[Any] | None = None
        self.incarnation = 0
        self.began = "new"
        self.image: dict[tuple[str, str], Any] = {}
        self.saved: dict[str, Snapshot] = {}
        self.timers: dict[Key, int] = {}
        self.turn_open = False
        self.started_at = 0
        self.records = 0
        self.tape: list[Any] = []
        self._jitter = Stream(seed, "jitter", id)
        self._choices = Stream(seed, "choose", id)

    def wipe(self) -> None:
        """Replace the disk with an empty one."""
        self.image, self.saved, self.began = {}, {}, "wiped"

    def create(self, incarnation: int) -> None:
        """Create the node from the contents of its disk."""
        cluster, role = self.cluster, self.role.node
        role = role if cluster.reach is None else cluster.reach.counting(role)
        durable = restored(self.image, self.saved)
        self.incarnation, self.started_at = incarnation, cluster.now
        self.node = role(
            self.id, cluster.protocol, cluster.config, cluster.machine, durable=durable
        )
        self.node.bind(self)

    def _note(self, value: Any) -> Any:
        self.tape.append(value)
        return value

    def now(self) -> int:
        return int(self._note(self.cluster.now))

    def uptime(self) -> int:
        return int(self._note(self.cluster.now - self.started_at))

    def interval(self) -> tuple[int, int]:
        now = self.cluster.now
        pair: tuple[int, int] = self._note((now - 1_000_000, now + 1_000_000))
        return pair

    def jitter(self, low_ns: int, high_ns: int) -> int:
        return int(self._note(self._jitter.between(low_ns, high_ns)))

    def choose(self, options: int) -> int:
        return int(self._note(self._choices.below(options)))

    def peek(self, node: str, address: Any) -> Any:
        memory = self.cluster.slots[node]
        if memory.host != self.host or memory.node is None:
            raise RuntimeError(f"{self.id} cannot read {node} directly: it is on another host")
        return self._note(memory.node.cells.get(address))  # type: ignore[attr-defined]


Seat, Letter = NodeSlot, InFlight  # released names

Watcher = Callable[["Cluster", NodeSlot, Event, list[Effect], Any], None]
"""Called after each step with the state before it (`Node.snapshot`)."""


class Cluster:
    """All nodes of a protocol. `in_flight` are on their way; `outcomes` are by (client, op)."""

    def __init__(
        self,
        protocol: Protocol | type[Protocol] | str,
        *,
        replicas: int,
        clients: int = 1,
        spares: int = 0,
        machine: "Machine[Any, Any] | None" = None,
        seed: int = 0,
        properties: tuple[Property, ...] = STANDARD,
        watchers: tuple[Watcher, ...] = (),
        reach: Reach | None = None,
    ) -> None:
        protocol = as_protocol(protocol)
        self.protocol = protocol.validate(replicas)
        self.reach = reach
        self.machine = machine
        self.now = 0
        self.steps = 0
        self.in_flight: list[InFlight] = []
        self.sent = 0
        self.count: Counter[str] = Counter()
        self.outcomes: dict[tuple[str, int], Outcome] = {}
        self.asked: dict[tuple[str, int], bytes] = {}
        self.decided: list[tuple[str, Decide]] = []
        self.lost: set[str] = set()
        self.blocked: set[tuple[str, str]] = set()
        self.watchers = watchers
        self.on_effect: Callable[[NodeSlot, Effect], None] | None = None
        self.on_complete: Callable[[str, int, Outcome], None] | None = None
        self._properties = checked_properties(protocol, properties)
        self._folds = [p.initial() for p in self._properties]
        self._local: list[tuple[NodeSlot, Event]] = []
        self._busy = False
        roles = self.protocol.roles()
        self.config = Config.of(roles, replicas, clients, spares)
        self.slots = {
            id: NodeSlot(self, id, role, host, seed)
            for id, role, host in placement(self.config, roles)
        }

    # Released names of `slots` and `in_flight`.
    seats = property(attrgetter("slots"), lambda self, value: setattr(self, "slots", value))
    letters = property(attrgetter("in_flight"), lambda self, new: setattr(self, "in_flight", new))

    # --- life ----------------------------------------------------------------------------------

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(slot.host for slot in self.slots.values()))

    @property
    def servers(self) -> tuple[str, ...]:
        """The hosts of everything but clients."""
        kinds = [s for s in self.slots.values() if s.role.place != "client"]
        return tuple(dict.fromkeys(slot.host for slot in kinds))

    @property
    def clients(self) -> tuple[str, ...]:
        """Those who ask for commands; an operator is none of them."""
        slots = self.slots.values()
        return tuple(
            s.id for s in slots if s.role.place == "client" and s.role.name != OPERATOR.name
        )

    @property
    def operators(self) -> tuple[str, ...]:
        """Those who ask for other members, or another leader."""
        return self.config.role(OPERATOR.name)

    def is_up(self, host: str) -> bool:
        return any(s.node is not None for s in self.on(host))

    def on(self, host: str) -> list[NodeSlot]:
        return [slot for slot in self.slots.values() if slot.host == host]

    def start(self) -> None:
        """Every node begins, as a new one."""
        for host in self.hosts:
            self.restart(host, kind="new")

    def crash(self, host: str, *, wiped: bool = False) -> None:
        """Volatile state is gone, with `wiped` the disk too. Streams break; datagrams live on."""
        self.count["crashes"] += 1
        for slot in self.on(host):
            slot.node, slot.timers, slot.turn_open = None, {}, False
            if wiped:
                slot.wipe()
        if loses_state(self.protocol.tags, wiped=wiped) and host in self.config.universe:
            self.lost.add(host)
        self._break_streams(host, up=False)

    def restart(self, host: str, *, kind: str = "restart") -> None:
        """Start the nodes of `host`. With `kind="wiped"` they get an empty disk.

        By default `Start.kind` follows from the disk, as in every driver: a node that has
        persisted nothing starts as "new" or "wiped" again.
        """
        for slot in self.on(host):
            if kind == "wiped":
                slot.wipe()
            slot.create(slot.incarnation + 1)
        for slot in self.on(host):
            implied = start_kind(
                slot.began,
                durable=self.protocol.tags.durable,
                has_records=bool(slot.image),
                has_snapshot=bool(slot.saved),
            )
            its_kind = implied if kind == "restart" else kind
            self.step(slot, Start(its_kind, slot.incarnation, slot.saved.get("")))
        if kind != "new":
            self.count["restarts"] += 1
            self._break_streams(host, up=True)

    def _break_streams(self, host: str, *, up: bool) -> None:
        for other in self.hosts:
            if other != host and self.is_up(other):
                self.break_stream(host, other, up=up)

    def break_stream(self, host: str, other: str, *, up: bool) -> None:
        """Lose what is under way between two hosts on streams, and tell both ends."""
        ends = {host, other}
        self.in_flight = [
            packet
            for packet in self.in_flight
            if not (packet.stream and {self._host(packet.source), self._host(packet.to)} == ends)
        ]
        for here, there in ((host, other), (other, host)):
            for slot in self.on(here):
                if slot.node is not None and slot.role.links == "stream":
                    for peer in self.on(there):
                        self.step(slot, LinkUp(peer.id) if up else LinkDown(peer.id))

    # --- letters -------------------------------------------------------------------------------

    def _host(self, address: str) -> str:
        slot = self.slots.get(address.partition("/")[0])
        return slot.host if slot is not None else ""

    def may_deliver(self, packet: InFlight) -> bool:
        """On a stream nothing overtakes; through a cut nothing passes."""
        if (self._host(packet.source), self._host(packet.to)) in self.blocked:
            return False
        return not packet.stream or packet is next(
            one
            for one in self.in_flight
            if one.stream and one.source == packet.source and one.to == packet.to
        )

    def deliver(self, packet: InFlight, *, end_turn: bool = True, keep: bool = False) -> None:
        """Hand a letter to its node; with `keep` a copy stays under way."""
        if not keep:
            self.in_flight.remove(packet)
        name, _, path = packet.to.partition("/")
        slot = self.slots.get(name)
        if slot is None or slot.node is None:
            self.count["dropped: host down"] += 1
            return
        self.step(slot, Deliver(packet.source, packet.message, path), end_turn=end_turn)

    def drop(self, packet: InFlight) -> None:
        self.in_flight.remove(packet)
        self.count["dropped"] += 1

    def invoke(self, client: str, op: int, body: bytes) -> None:
        """A client application asks for `body`."""
        self.asked[client, op] = body
        self.step(self.slots[client], Invoke(op, body))

    def fire(self, slot: NodeSlot, key: Key) -> None:
        """Let a timer ring, now or when it is due."""
        self.now = max(self.now, slot.timers.pop(key))
        self.step(slot, Timer(key[1], key[0]))

    def end_turn(self, slot: NodeSlot) -> None:
        if slot.turn_open and slot.node is not None:
            slot.turn_open = False
            if slot.node.needs_turn_end():
                self._step(slot, TurnEnd())
            self._settle_locally()

    # --- steps ---------------------------------------------------------------------------------

    def step(self, seat: NodeSlot, event: Event, *, end_turn: bool = True) -> None:
        """One event, what it sets off on its host, and the end of the turn unless it is put off."""
        self._step(seat, event)
        if seat.node is not None and seat.node.wants_turn_end:
            seat.turn_open = True
        self._settle_locally()
        if end_turn:
            self.end_turn(seat)

    def _settle_locally(self) -> None:
        if self._busy:
            return
        self._busy = True
        try:
            for _ in range(LOCAL_MAX):
                if not self._local:
                    return
                slot, event = self._local.pop(0)
                if slot.node is not None:
                    self._step(slot, event)
                    if slot.node.wants_turn_end:
                        slot.turn_open = True
            raise AssertionError(f"more than {LOCAL_MAX} messages inside a host after one event")
        finally:
            self._busy = False

    def _step(self, slot: NodeSlot, event: Event) -> None:
        node = slot.node
        if node is None:
            return
        self.steps += 1
        slot.tape = []
        before = node.snapshot() if self.watchers else None
        try:
            effects = node.step(event, slot)
        except Exception as error:
            reason = f"{type(error).__name__}: {error} in {event}"
            raise Violated("no_step_raises", reason, slot.id) from error
        for effect in effects:
            self._carry_out(slot, effect)
        for watch in self.watchers:
            watch(self, slot, event, effects, before)
        for name in node.broken_invariants():
            raise Violated(name, f"broken by {event}", slot.id)

    def _carry_out(self, slot: NodeSlot, effect: Effect) -> None:
        if self.on_effect is not None:
            self.on_effect(slot, effect)
        if isinstance(effect, Send):
            self._post(slot, effect.path, effect.to, effect.message)
        elif isinstance(effect, Multicast):
            for to in recipients(self.config, slot.id, effect):
                self._post(slot, effect.path, to, effect.message)
        elif isinstance(effect, Persist):
            apply_record(slot.image, slot.saved, effect)
            slot.records += 1
        elif isinstance(effect, SetTimer):
            due = self.now + max(effect.after_ns, 0)
            slot.timers[effect.path, effect.name] = due
        elif isinstance(effect, CancelTimer):
            slot.timers.pop((effect.path, effect.name), None)
        elif isinstance(effect, SaveSnapshot):
            path, snapshot = effect.path, effect.snapshot
            slot.saved[path] = snapshot
            self.count["snapshots"] += 1
            self._local.append((slot, SnapshotSaved(snapshot.index, path)))
        else:
            self._observe(slot, effect)

    def _post(self, slot: NodeSlot, path: str, to: str, message: Message) -> None:
        name, _, below = to.partition("/")
        source = address(slot.id, path)
        target = self.slots.get(name)
        if target is not None and target.host == slot.host:
            self._local.append((target, Deliver(source, message, below)))
            return
        self.sent += 1
        stream = slot.role.links == "stream"
        if stream and (target is None or target.node is None):
            return  # a connection that is broken takes nothing
        if stream and (slot.host, target.host) in self.blocked:  # type: ignore[union-attr]
            return
        self.in_flight.append(InFlight(self.sent, source, to, message, stream))

    def _observe(self, slot: NodeSlot, effect: Decide | Observe | Complete) -> None:
        if type(effect) is Complete:
            key = (slot.id, effect.op)
            if key not in self.asked:
                raise Violated(
                    "every_operation_ends_exactly_once", f"{effect.op} was never asked", slot.id
                )
            if key in self.outcomes:
                raise Violated(
                    "every_operation_ends_exactly_once", f"{effect.op} ended again", slot.id
                )
            self.outcomes[key] = effect.outcome
            if self.on_complete is not None:
                self.on_complete(slot.id, effect.op, effect.outcome)
            return
        if type(effect) is Decide:
            self.decided.append((slot.id, effect))
        elif type(effect) is Observe:
            self.count[effect.name] += 1
            if effect.name == RECOVERED:
                self.lost.discard(slot.host)
        for i, known in enumerate(self._properties):
            if type(effect) not in known.watches:
                continue
            try:
                self._folds[i] = known.after(self._folds[i], slot.id, effect)  # type: ignore[arg-type]
            except Broken as broken:
                raise Violated(known.name, str(broken), slot.id) from None

    # --- going on ------------------------------------------------------------------------------

    def settle(self, steps_max: int = 10_000) -> bool:
        """Deliver everything, first in first out, letting no timer ring. False if it never ends."""
        for _ in range(steps_max):
            for slot in self.slots.values():
                self.end_turn(slot)
            packet = next((one for one in self.in_flight if self.may_deliver(one)), None)
            if packet is None:
                return True
            self.deliver(packet)
        return False

    def next_timer(self) -> tuple[NodeSlot, Key] | None:
        """The timer that is due first."""
        armed = [
            (due, slot.id, str(key), slot, key)
            for slot in self.slots.values()
            for key, due in slot.timers.items()
        ]
        if not armed:
            return None
        *_, slot, key = min(armed, key=lambda timer: timer[:3])
        return slot, key

    def advance(self, end: int | None = None) -> bool:
        """The next thing in order: a letter if there is one, else the timer that is due first.

        False if there is neither, or nothing is due up to the time `end`.
        """
        for slot in self.slots.values():
            self.end_turn(slot)
        packet = next((one for one in self.in_flight if self.may_deliver(one)), None)
        if packet is not None:
            self.deliver(packet)
            return True
        timer = self.next_timer()
        if timer is None or (end is not None and timer[0].timers[timer[1]] > end):
            return False
        self.fire(*timer)
        return True

    def run(self, until: Callable[[], bool], for_ns: int, steps_max: int) -> bool:
        """Advance until something holds. False if it does not within that time and those steps."""
        end, last = self.now + for_ns, self.steps + steps_max
        while not until():
            if self.steps > last or not self.advance(end):
                return False
        return True
