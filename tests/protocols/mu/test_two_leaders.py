"""Stories of an old leader that goes on and a new one that does not hear of it, step by step.

Each was told by a mistake: two values were chosen in one slot.
"""

from collections.abc import Callable
from typing import Any

from concur.effects import Deliver, Ok
from concur.machines import Register
from concur.machines.register import Write
from concur.manual.cluster import Cluster, InFlight
from concur.messages import Message
from concur.node import SECOND
from concur.parts.client import Request
from concur.protocols.mu import Mu
from concur.protocols.mu.cells import Granted
from concur.sessions import opening


class Story(Cluster):
    """A group of which only those talk to each other who are named; r1 leads it at first."""

    def __init__(self, replicas: int, *followers: str, **params: Any) -> None:
        protocol = Mu(pipeline_max=2, **params)
        super().__init__(protocol, replicas=replicas, clients=2, machine=Register())
        self.start()
        self.ring("r1", "look")
        while self.phase("r1") != "leading":
            self.talk("r1", *followers)
            self.switch("r1", *followers)

    def node(self, name: str) -> Any:
        return self.slots[name].node

    def phase(self, name: str) -> str:
        phase: str = self.node(name).phase
        return phase

    def on_its_way(self, source: str, to: str, kind: type[Message]) -> bool:
        return any(
            (packet.source, packet.to, type(packet.message)) == (source, to, kind)
            for packet in self.in_flight
        )

    def ring(self, name: str, timer: str) -> None:
        self.fire(self.slots[name], ("", timer))

    def switch(self, *names: str) -> None:
        """Changes of a permission that these have begun are done."""
        for name in names:
            if ("", "permission") in self.slots[name].timers:
                self.ring(name, "permission")

    def talk(
        self,
        *hosts: str,
        until: Callable[[], bool] | None = None,
        late: type[Message] | None = None,
    ) -> None:
        """Deliver what these have to say to each other, in order, until something holds."""

        def is_next(packet: InFlight) -> bool:
            ends = {self.slots[packet.source].host, self.slots[packet.to].host}
            on_time = ends <= set(hosts) and type(packet.message) is not late
            return on_time and self.may_deliver(packet)

        while until is None or not until():
            packet = next(filter(is_next, self.in_flight), None)
            if packet is None:
                assert until is None, "they have nothing more to say"
                return
            self.deliver(packet)

    def write(self, client: str, op: int, *hosts: str) -> None:
        """A client asks r1 and gets its answer, with the help of these."""
        self.invoke(client, op, Register().encode(Write(f"{client} {op}")))
        self.talk(client, "r1", *hosts, until=lambda: (client, op) in self.outcomes)
        assert type(self.outcomes[client, op]) is Ok

    def campaign(self, name: str) -> None:
        """It has seen the counters of those before it stand still."""
        while self.phase(name) == "following":
            self.ring(name, "look")

    def propose(self, name: str, *followers: str) -> None:
        """A request reaches this one, which may think that it leads."""
        self.step(self.slots[name], Deliver("c2", Request(opening("c2", 1))))
        self.talk(name, *followers)

    def end_well(self) -> None:
        """Everybody talks to everybody. A Cluster raises Violated if two do not agree."""
        self.invoke("c2", 99, Register().encode(Write("last")))
        assert self.run(lambda: ("c2", 99) in self.outcomes, 10 * SECOND, 50_000)
        assert type(self.outcomes["c2", 99]) is Ok
        self.run(lambda: False, SECOND, 50_000)


def test_a_candidate_that_loses_a_confirmed_follower_has_read_no_majority() -> None:
    story = Story(5, "r3", "r4", permission_s=0)
    for op in (1, 2, 3, 4):
        story.write("c1", op, "r3", "r4")
    story.campaign("r2")
    story.talk("r2", "r3", "r5", until=lambda: story.phase("r2") == "adopting")
    story.talk("r2", "r3", until=lambda: "r3" not in story.node("r2").pending)
    # r3 has answered for the first two slots, and holds more. Of r2, r4 and r5 none does.
    story.break_stream("r2", "r3", up=False)
    story.talk("r2", "r4", "r5")
    story.propose("r2", "r4", "r5")
    story.break_stream("r2", "r3", up=True)
    story.end_well()


def test_a_memory_that_was_lost_after_it_was_claimed_is_not_read_as_if_it_were_the_same() -> None:
    story = Story(5, "r3", "r4", permission_s=0)
    story.write("c1", 1, "r3", "r4")
    story.campaign("r2")
    story.talk("r2", "r3", "r5", until=lambda: story.phase("r2") == "claiming")
    story.talk("r2", "r3", until=lambda: "r3" not in story.node("r2").pending)
    story.crash("r3")
    story.restart("r3")
    story.talk("r2", "r3", "r4", "r5")
    story.propose("r2", "r4", "r5")
    story.end_well()


def test_a_permission_that_was_asked_for_twice_is_not_taken_for_one_that_was_kept() -> None:
    story = Story(3, "r3")
    story.write("c1", 1, "r3")
    story.break_stream("r1", "r3", up=False)
    story.break_stream("r1", "r3", up=True)
    story.talk("r1", "r3", until=lambda: story.on_its_way("r3", "r1", Granted))
    story.ring("r1", "tend")  # r1 asks again whoever is no follower, before the answer is there
    story.campaign("r2")
    story.switch("r2")
    story.talk("r2", "r3")  # r2 has asked r3, too, and before the second request of r1 is there
    story.talk("r1", "r3")
    story.switch("r3")
    story.talk("r2", "r3", until=lambda: story.phase("r2") == "leading")
    story.propose("r2", "r3")
    story.switch("r3")  # now for the second request of r1
    story.invoke("c1", 2, Register().encode(Write("c1 2")))
    story.talk("c1", "r1", "r3", late=Granted)
    story.end_well()
