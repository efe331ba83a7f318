"""Record a counterexample of the model checker, by replaying it on real nodes."""

from pathlib import Path
from typing import Any

from concur.base import Protocol
from concur.effects import Effect
from concur.errors import BadInput
from concur.explorer.observer import title_of
from concur.explorer.runs import Run
from concur.explorer.timeline import Place, Recording, Timeline, node_of
from concur.stepping.cluster import Cluster, NodeSlot
from concur.verify.counterexamples.counterexample import Counterexample
from concur.verify.counterexamples.manual_replay import ReplayCluster, step_through
from concur.verify.counterexamples.replay import ReplayMismatch


def read_run(path: str | Path, protocol: Protocol | None = None) -> Run:
    """Return the run of a counterexample's file. Raises BadInput if it no longer replays."""
    example = Counterexample.load(path, protocol)
    try:
        if not example.happens():
            raise ReplayMismatch(f"{example.property} is not violated")
        return CounterexampleRun(example)
    except ReplayMismatch as error:
        raise BadInput(f"counterexample {path} no longer replays: {error}") from None


class CounterexampleRun(Run):
    """A counterexample of the model checker, replayed on real nodes."""

    why_fixed = "a counterexample has an order of events but no times, so it cannot be continued"
    is_timed = False

    def __init__(self, example: Counterexample) -> None:
        super().__init__()
        self._example = example
        self._restart()

    def _restart(self) -> None:
        example, scenario = self._example, self._example.scenario
        shape = ReplayCluster(scenario)
        places = [
            Place(id, slot.role.name, slot.host, "", slot.role.place == "client")
            for id, slot in shape.slots.items()
        ]
        recording = Recording(title_of(shape.protocol), places, scenario.replicated, shape.config)
        recording.expect(
            [*(each.name for each in scenario.properties), example.property], shape.protocol
        )
        number = 0

        def on_step(
            cluster: Cluster, slot: NodeSlot, event: Any, out: list[Effect], _: Any
        ) -> None:
            assert slot.node is not None
            recording.step(0, max(number, 1), slot.node, event, out)
            for flight in recording.in_flight():
                flight.stage = "arrived"

        def on_event(cluster: ReplayCluster, state: object) -> None:
            nonlocal number
            if cluster.failed and recording.last.step < number:  # the step raised
                _note_raising(recording, cluster, number)
            _note_faults(recording, cluster)
            number += 1

        step_through(example, watchers=(on_step,), on_state=on_event)
        recording.find_out(0, recording.last.node, example.property, example.reason)
        self.timeline = Timeline([recording])
        self.timeline.collect()
        self.timeline.done = True


def _note_raising(recording: Recording, cluster: ReplayCluster, number: int) -> None:
    """Record an event whose step raised an exception, and so was not seen."""
    kind, *words = cluster.command.split()
    node = node_of(words[1 if kind == "deliver" else 0])
    recording.add(0, node if node in recording.places else "", cluster.command, step=number)
    left = [(id(each.message), each.source, each.to) for each in cluster.in_flight]
    for flight in recording.in_flight()[::-1] if kind == "deliver" else ():
        if (route := (id(flight.message), flight.source, flight.to)) in left:
            left.remove(route)
        elif node_of(flight.to) == node:
            recording.end(flight)


def _note_faults(recording: Recording, cluster: ReplayCluster) -> None:
    """Record the crashes, losses and duplicates of the cluster's last event."""
    for flight in recording.in_flight():
        flight.stage = "sent"  # a crash alone does not end it
    for slot in cluster.slots.values():
        if slot.node is None and recording.scene.views[slot.id].status != "down":
            wiped = cluster.command.startswith("wipe")
            recording.crash(0, slot.host, wiped, lambda name: dict(cluster.slots[name].image))
    if cluster.command.startswith(("drop", "duplicate")):
        recording.add(0, "", cluster.command, "fault")
    copies = [(id(each.message), each.source, each.to) for each in cluster.in_flight]
    for flight in recording.in_flight():
        flight.stage = "arrived"
        route = id(flight.message), flight.source, flight.to
        hosts = {recording.places[end.partition("/")[0]].host for end in route[1:]}
        if route in copies:
            copies.remove(route)
        elif len(hosts) > 1:
            recording.end(flight, "lost")
    for each in cluster.in_flight:
        if (route := (id(each.message), each.source, each.to)) in copies:
            copies.remove(route)
            if copy := recording.send(each.source, each.to, each.message):
                copy.stage = "arrived"
