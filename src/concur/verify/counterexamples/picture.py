"""Draw a counterexample as a space-time diagram, with one vertical line for each node.

`concur.diagrams.diagram` does the drawing, as for simulated runs. The vertical axis is the order of
events, not time. A message that never arrives does not contribute to the violation, so only its
start is drawn.
"""

from collections import Counter
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any

from concur._internal.drawing.page import titled_page
from concur._internal.output import check_target, write_whole
from concur.diagrams.diagram import BROKEN, draw
from concur.diagrams.recorder import (
    DECIDED,
    ITEMS_MAX,
    NEVER,
    TITLE_MAX,
    Arrow,
    DiagramData,
    Mark,
    Span,
)
from concur.effects import Complete, Decide, Effect, Event, Invoke, Observe, Ok, Start, Timer
from concur.errors import BadInput
from concur.stepping.cluster import Cluster, NodeSlot
from concur.stepping.render import Renderer
from concur.verify.counterexamples.manual_replay import ReplayCluster, step_through
from concur.verify.counterexamples.replay import TraceState
from concur.verify.counterexamples.transcript import conclusion, headline, transcript

if TYPE_CHECKING:
    from concur.verify.counterexamples.counterexample import Counterexample

EVENT_NS = 1_000_000
"""The distance between events, in the nanoseconds that diagrams use."""
SUFFIXES = (".svg", ".html")


class DiagramBuilder:
    """Watches a cluster and collects the arrows, marks and spans of a diagram."""

    def __init__(self, renderer: Renderer) -> None:
        self.renderer = renderer
        self.events = -1
        self.arrows: list[Arrow] = []
        self.marks: list[Mark] = []
        self.leading: list[Span] = []
        self.down: dict[str, Span] = {}
        self.downs: list[Span] = []
        self._flying: dict[int, Arrow] = {}
        self._leads: dict[str, Span] = {}

    @property
    def at(self) -> int:
        return max(self.events, 0) * EVENT_NS

    def event(self, cluster: ReplayCluster, state: TraceState) -> None:
        """Record the messages and crashes of the event that has just been replayed."""
        action = state.action
        gone = set(self._flying) - {sent.number for sent in cluster.in_flight}
        for number in sorted(gone):
            arrow = self._flying.pop(number)
            arrow.arrived_ns, arrow.late = self.at, False
            if action is not None and action.kind == "lose":
                arrow.lost = "lost in the network"
        duplicated = action is not None and action.kind == "duplicate"
        for sent in cluster.in_flight:
            if sent.number not in self._flying:
                source, target = sent.source.partition("/")[0], sent.to.partition("/")[0]
                arrow = Arrow(
                    type(sent.message).__name__, source, target, self.at, self.events,
                    copy=duplicated, late=True, message=sent.message,
                )  # fmt: skip
                self._flying[sent.number] = arrow
                self.arrows.append(arrow)
        for slot in cluster.slots.values():
            if slot.node is None and slot.id not in self.down:
                self._stops(slot.id, action.name if action is not None else "")
            elif slot.node is not None and slot.node.replica_status().follows:
                self._stops_leading(slot.id)
        if action is not None and action.name == "time passes":
            self._mark("seen", cluster.hosts_[action.place].name, "time passes", "waits")

    def watch(
        self, cluster: Cluster, slot: NodeSlot, event: Event, effects: list[Effect], before: Any
    ) -> None:
        if self.events < 0:
            self.events = 0
        write = self.renderer
        if isinstance(event, Timer):
            label = event.name if isinstance(event.name, str) else str(event.name[0])
            text = write.timer(event.path, event.name)
            self._mark("timer", slot.id, label, f"timer {text} fires")
        elif isinstance(event, Invoke):
            text = write.body(event.body)
            self._mark("asked", slot.id, text, f"invokes {text}")
        elif isinstance(event, Start) and self.events:
            span = self.down.pop(slot.id, None)
            if span is not None:
                span.to_ns = self.at
            text = "restarts without state" if event.kind == "wiped" else "restarts"
            self._mark("started", slot.id, text, f"{text} ({event.kind})")
        for effect in effects:
            self._seen(slot.id, effect)

    def _seen(self, node: str, effect: Effect) -> None:
        write = self.renderer
        if isinstance(effect, Decide):
            text = f"slot {effect.slot}: {write.command(effect.command)}"
            self._mark(DECIDED, node, str(effect.slot), f"decides {text}")
        elif isinstance(effect, Complete):
            text = write.outcome(effect.outcome)
            how = "answered" if type(effect.outcome) is Ok else "unanswered"
            self._mark(how, node, text, f"completes: {text}")
        elif isinstance(effect, Observe):
            text = " ".join(map(write.value, effect.values))
            if effect.name in ("leader", "stepped_down", "recovering"):
                self._stops_leading(node)
            if effect.name == "leader":
                self._leads[node] = Span(node, self.at, NEVER, text)
                self.leading.append(self._leads[node])
                return
            label = f"{effect.name.replace('_', ' ')} {text}".strip()
            self._mark("seen", node, label, f"observes {label}")

    def _stops(self, node: str, fault: str) -> None:
        self._stops_leading(node)
        why = "loses its disk" if fault == "wipe" else "crashes"
        self.down[node] = Span(node, self.at, NEVER, why)
        self.downs.append(self.down[node])
        self._mark("crashed", node, why, why)

    def _stops_leading(self, node: str) -> None:
        lead = self._leads.pop(node, None)
        if lead is not None:
            lead.to_ns = self.at

    def _mark(self, kind: str, node: str, label: str, title: str) -> None:
        self.marks.append(Mark(kind, node, self.at, self.events, label, title))

    # --- result -----------------------------------------------------------------------------------

    def build(self, cluster: ReplayCluster, example: "Counterexample", node: str) -> DiagramData:
        """Return the diagram, with the violation marked at `node`. Raises BadInput if too large."""
        items = len(self.arrows) + len(self.marks)
        if items > ITEMS_MAX:
            raise BadInput(
                f"diagram: {items} arrows and marks, but the limit is {ITEMS_MAX}; "
                "minimise the counterexample first"
            )
        self.marks.append(
            Mark(BROKEN, node, self.at + EVENT_NS // 2, self.events, "violation",
                 f"{example.property}: {example.reason}")
        )  # fmt: skip
        for arrow in self.arrows:
            content = self.renderer.value(arrow.message)
            fate = "does not arrive before the violation"
            if not arrow.late:
                fate = arrow.lost or f"arrives in event {arrow.arrived_ns // EVENT_NS}"
            copy = ", a copy" if arrow.copy else ""
            arrow.title = (
                f"{arrow.name} from {arrow.source} to {arrow.target}{copy}\n"
                f"sent in event {arrow.sent_step}, {fate}\n{content[:TITLE_MAX]}"
            )
        known = {mark.node for mark in self.marks}
        known |= {end for arrow in self.arrows for end in (arrow.source, arrow.target)}
        clients = [*cluster.clients, *cluster.operators]
        return DiagramData(
            nodes=(
                *((id, id) for id in clients if id in known),
                *((id, id) for id in cluster.slots if id not in clients),
            ),
            from_ns=0,
            to_ns=self.at + EVENT_NS,
            steps=(1, self.events),
            arrows=self.arrows,
            marks=self.marks,
            leading=self.leading,
            down=self.downs,
            faults=[],
            hidden=Counter(),
            event_ns=EVENT_NS,
        )


def picture(example: "Counterexample", note: str = "") -> str:
    """Return the diagram as SVG text, with `note` below its title."""
    builder = DiagramBuilder(Renderer(example.scenario.replicated))

    def event(cluster: ReplayCluster, state: TraceState) -> None:
        builder.event(cluster, state)
        builder.events += 1  # later effects belong to the next event

    cluster = step_through(example, watchers=(builder.watch,), on_state=event)
    builder.events -= 1
    last = example.moments()[-1].action
    node = cluster.hosts_[last.place].name if last is not None else cluster.hosts_[0].name
    title = f"{example.scenario.protocol.label}: violation of {example.property}"
    return draw(builder.build(cluster, example, node), title=title, note=note)


def write_picture(example: "Counterexample", path: str | Path) -> None:
    """Write the diagram as SVG, or as a self-contained HTML page without scripts."""
    check_target("diagram", path)
    suffix = Path(path).suffix.lower()
    if suffix not in SUFFIXES:
        raise BadInput(f"diagram {path}: expected a name that ends in {' or '.join(SUFFIXES)}")
    svg = suffix == ".svg"
    text = picture(example, f"{example.reason}.") if svg else _page(example, picture(example))
    write_whole("diagram", path, text)


def _page(example: "Counterexample", drawn: str) -> str:
    title = f"{example.scenario.protocol.label}: violation of {example.property}"
    explanation = "\n".join(conclusion(example))
    bounds = ", ".join(f"{name} {value}" for name, value in example.scenario.bounds().items())
    sections = (
        f'<section class="verdict bad"><p>{escape(" ".join(headline(example)))}</p>\n'
        f"<pre>{escape(explanation)}</pre>\n<p>{escape(bounds)}</p></section>\n"
        f'<section><h2>Space-time diagram</h2>\n<div class="wide">{drawn}</div></section>\n'
        f"<section><h2>Transcript</h2>\n<pre>{escape(transcript(example))}</pre></section>\n"
    )
    return titled_page(title, sections)
