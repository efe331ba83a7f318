"""A protocol whose nodes do as a test tells them, and record every event that they get."""

from concur import Node, Protocol, Role, Tags, durable, on
from concur.effects import Invoke, Ok, SnapshotSaved, Start, Timer, TurnEnd
from concur.messages import Message

MS = 1_000_000


class Do(Message, frozen=True):
    """Call the method `action` of the node."""

    action: str


class Hello(Message, frozen=True):
    pass


class Recorder(Node["Probe"]):
    seen: tuple[str, ...] = ()
    writes: int = durable(0)
    batch_open: bool = False

    def record(self, event):
        self.seen = (*self.seen, event)

    @on(Start)
    def start(self, event):
        self.record(event.kind if event.snapshot is None else f"{event.kind} with a snapshot")

    @on(Do)
    def do(self, source, m):
        getattr(self, m.action)()
        self.record(m.action)

    @on(Hello)
    def hello(self, source, m):
        self.record(f"hello from {source}")

    @on(Timer("alarm"))
    def alarm(self, name):
        self.record(name)

    @on(SnapshotSaved)
    def snapshot_saved(self, index):
        self.record("saved")

    @on(TurnEnd)
    def end_turn(self):
        if self.batch_open:
            self.batch_open = False
            self.record("turn end")

    def turn_end_due(self):
        return self.batch_open

    def write(self):
        self.writes += 1

    def save(self):
        self.save_snapshot(self.capture((0, ""), self.config.members))

    def greet(self):
        self.multicast("replica", Hello())

    def set_timers(self):
        self.set_timer(("alarm", "cancelled"), MS)
        self.set_timer(("alarm", "replaced"), MS)
        self.set_timer(("alarm", "replaced"), 2 * MS)
        self.set_timer(("alarm", "last"), 3 * MS)
        self.cancel_timer(("alarm", "cancelled"))

    def open_batch(self):
        self.batch_open = True

    def create_descendants(self):
        return self.child("a", Recorder).child("b", Recorder, machine=self.machine)

    def open_batch_below(self):
        self.create_descendants().open_batch()

    def write_below(self):
        self.create_descendants().write()
        self.create_descendants().save()

    def drop_child(self):
        self.drop("a")


class Idle(Node["Probe"]):
    @on(Invoke)
    def answer(self, op, body):
        self.complete(op, Ok(b""))


class Probe(Protocol):
    name = "probe"
    tags = Tags(ordering="none")
    replica = Recorder

    def roles(self):
        return (
            Role("replica", self.replica, "r"),
            Role("client", Idle, "c", "clients", place="client", cost="client"),
        )

    def crash_tolerance(self, replicas):
        return replicas


class DisklessProbe(Probe):
    name = "diskless-probe"
    tags = Tags(ordering="none", durable=False)
