"""Turn a timeline into the JSON that the page draws, one window of frames at a time.

A window is complete in itself. It begins `TRAIL` frames early, for the space-time diagram. Its
first frame has the whole view of every node, and each later one only what has changed.
"""

import re
from ast import literal_eval
from itertools import islice
from typing import Any

import msgspec

from concur import effects
from concur.diagrams.housekeeping import commands_in
from concur.diagrams.recording import Flight, Frame, Recording, View, name_of, node_of
from concur.explorer.runs import Run
from concur.logs import Log
from concur.node import Node
from concur.parts.reads import QuorumReads
from concur.status import LEADER, Cell
from concur.stepping.render import Renderer
from concur.values import Map, Set

WINDOW, TRAIL = 200, 48
LOOKAHEAD = 200
"""The frames that are recorded beyond a window, so that its messages have mostly ended."""
TEXT_MAX, ITEMS_MAX, CELLS_MAX, OPERATIONS_MAX = 600, 8, 8, 8
_LISTED_MAX = 2000  # a larger collection is not even iterated
_ESCAPE = r"\\[\\'nrt]|\\x[0-9a-f]{2}"
_BYTES = rf"""b'(?:[ -&(-\[\]-~]|{_ESCAPE})*'|b"(?:[ !#-\[\]-~]|{_ESCAPE})*\""""
_COMMAND = re.compile(rf"Command\(session='[^']*', seq=-?\d+, body=({_BYTES})\)")

Json = dict[str, Any]


class Abridged(Renderer):
    """Formats only the last items of a long collection, and the start of a long text."""

    def value(self, value: Any) -> str:
        if isinstance(value, Log) and len(value) > ITEMS_MAX:
            last = range(value.last_index - ITEMS_MAX + 1, value.last_index + 1)
            return f"[…; {'; '.join(f'{at}: {self.value(value[at])}' for at in last)}]"
        if isinstance(value, Map | Set | tuple) and len(value) > ITEMS_MAX:
            if len(value) > _LISTED_MAX:
                return f"({len(value):,} items)"
            kept: Any = list(value.items() if isinstance(value, Map) else value)[-ITEMS_MAX:]
            shown = Map(kept) if isinstance(value, Map) else tuple(kept)
            return f"({len(value):,} items, ending) {super().value(shown)}"
        return _cut(super().value(value))

    def text(self, value: Any) -> str:
        return _cut(self.value(value))

    def reason(self, text: str) -> str:
        """Return the text of a violation, with its commands decoded."""
        return _cut(_COMMAND.sub(lambda found: self.body(literal_eval(found[1])), text[:10_000]))

    def summary(self, value: Any) -> str:
        """Return the commands within `value`, or else `value` itself, in a few words."""
        commands = list(islice(commands_in(value), 3))
        if not commands:
            is_empty = isinstance(value, msgspec.Struct) or value == ()
            return (
                "no-op" if is_empty else _cut(value if type(value) is str else self.text(value), 60)
            )
        names = [self.command(each) for each in commands]
        words = ["session" if name.startswith("open session") else name for name in names]
        return _cut(", ".join(word.rpartition(" #")[0] or word for word in words), 60)


def _cut(text: str, most: int = TEXT_MAX) -> str:
    return text if len(text) <= most else f"{text[: most - 1]}…"


def cells_of(node: Node[Any], view: View) -> list[Cell]:
    """Return the protocol's own view of a node, or else its log, or else its decisions."""
    own = node.params.describe_state(node)
    if own is not None:
        return list(own)
    log = next((each for each in node.state().values() if isinstance(each, Log)), None)
    if log is None or not isinstance(node, QuorumReads):
        return [Cell(str(each.slot), each.command, True) for each in view.decided]
    last = range(max(log.first_index, log.last_index - CELLS_MAX), log.last_index + 1)
    return [Cell(str(at), log[at], at <= node.executed_index()) for at in last]


class _Side:
    """Formats the frames of one recording. It remembers texts by the identity of their values."""

    def __init__(self, recording: Recording) -> None:
        self.recording, self.renderer = recording, Abridged(recording.machine)
        self._texts: dict[int, str] = {}
        self._views: dict[str, tuple[View, Json]] = {}

    def _text(self, value: Any) -> str:
        if (text := self._texts.get(id(value))) is None:
            text = self._texts[id(value)] = self.renderer.text(value)
        return text

    def _fields(self, kind: type[Node[Any]], state: Any, prefix: str = "") -> dict[str, str]:
        values, children, _ = state
        fields = {
            prefix + name: self._text(v) for name, v in zip(kind.fields_, values, strict=True)
        }
        for name, role, _, _, below in children:
            fields |= self._fields(role, below, f"{prefix}{name}/")
        return fields

    def _view(self, id: str, view: View) -> Json:
        timers = [[self.renderer.timer(*key), due] for key, due in view.timers.items()]
        found: Json = {
            "status": view.status, "timers": timers[:50], "paused": view.paused_until_ns,
            "offset": view.offset_ns, "fields": {}, "was": {}, "cells": [],
        }  # fmt: skip
        if view.state is None:
            return found
        twin = self.recording.twins[id]
        fields = found["fields"] = self._fields(type(twin), view.state)
        if view.status == "down":
            found["fields"] = {
                f"{path}/{name}".lstrip("/"): self._text(value)
                for (path, name), value in view.disk.items()
            }
        elif view.before is not None:
            before = self._fields(type(twin), view.before)
            found["was"] = {k: before.get(k, "") for k in fields if before.get(k) != fields[k]}
        if not self.recording.places[id].is_client:
            twin.restore(view.state)
            cells = cells_of(twin, view)
            found["more"] = len(cells) > CELLS_MAX
            found["cells"] = [
                [label, self.renderer.summary(value), None if view.status == "down" else committed]
                for label, value, committed in cells[-CELLS_MAX:]
            ]
        return found

    def changes(self, views: dict[str, View]) -> Json:
        """Return what differs between `views` and those of the previous call."""
        changed = {}
        for id, view in views.items():
            old, before = self._views.get(id, (None, {}))
            if view is old:
                continue
            now = self._view(id, view)
            self._views[id] = view, now
            changed[id] = {key: value for key, value in now.items() if before.get(key) != value}
            if "fields" in changed[id] and now["fields"].keys() == before.get("fields", {}).keys():
                fields = changed[id].pop("fields")
                changed[id]["set"] = {k: v for k, v in fields.items() if before["fields"][k] != v}
        return changed

    def describe(self, frame: Frame) -> Json:
        """Return the title of `frame`, its lines, and its mark in the diagram."""
        event, node, renderer = frame.event, frame.node, self.renderer
        if event is None:
            return {"title": renderer.reason(frame.title), "mark": frame.mark, "lines": []}
        mark = "timer" if type(event) is effects.Timer else ""
        if isinstance(event, effects.Deliver):
            title = f"{node} receives {name_of(event.message)} from {event.source}"
            lines = [self._text(event.message)]
        elif isinstance(event, str):  # as in a trace file
            title, lines = _cut(f"{node}: {event}", 120), []
        else:
            title, lines = _cut(renderer.event(node, event), 120), []
        for effect in frame.effects[:40]:
            if isinstance(effect, effects.Persist):
                names = dict.fromkeys(change.field or change.path for change in effect.changes)
                lines.append(f"persists {', '.join(names)}")
            else:
                lines += map(_cut, [effect] if type(effect) is str else renderer.effect(effect))
            if isinstance(effect, effects.Observe) and effect.name == LEADER:
                mark, title = "leader", f"{title}, and becomes the leader"
            elif isinstance(effect, effects.Complete):
                mark, title = "result", f"{title}, and its operation ends"
            elif isinstance(effect, effects.Decide) and mark in ("", "timer"):
                mark, title = "decide", f"{title}, and decides"
        return {"title": title, "mark": mark, "lines": lines}

    def message(self, flight: Flight) -> Json:
        message = flight.message
        return {
            "number": flight.number, "from": node_of(flight.source), "to": node_of(flight.to),
            "type": flight.name,
            "text": self._text(message), "sent": flight.sent.index, "ended": _index(flight.ended),
            "lost": flight.lost, "held": _index(flight.held), "released": _index(flight.released),
        }  # fmt: skip

    def operations(self, low: int, high: int) -> list[Json]:
        begun = [op for op in self.recording.operations if 0 <= op.began.index < high]
        earlier = [op for op in begun if op.began.index < low]
        shown = [op for op in earlier[:-OPERATIONS_MAX] if not op.ended or op.ended.index >= low]
        return [
            {
                "client": op.client, "text": _cut(self.renderer.body(op.body), 80),
                "began": op.began.index, "ended": _index(op.ended),
                "ok": isinstance(op.outcome, effects.Ok),
                "outcome": op.outcome and _cut(self.renderer.outcome(op.outcome), 160),
                "ns": op.ended and op.ended.time_ns - op.began.time_ns,
            }
            for op in (*shown, *earlier[-OPERATIONS_MAX:], *begun[len(earlier) :])
        ]  # fmt: skip


def _index(frame: Frame | None) -> int | None:
    return None if frame is None or frame.index < 0 else frame.index


def window(run: Run, number: int, end: int | None = None) -> Json:
    """Return the window `number` of `run`, without the frames from the index `end` on."""
    low, high = max(number * WINDOW - TRAIL, 0), (number + 1) * WINDOW
    run.reach(low, high + LOOKAHEAD)
    timeline = run.timeline
    count = timeline.count if end is None else min(timeline.count, end)
    high = min(high, count)
    sides = [_Side(recording) for recording in timeline.recordings]
    frames: list[Json] = []
    for frame in islice(timeline.frames, low - timeline.first, max(high - timeline.first, 0)):
        scenes = [
            {"views": side.changes(scene.views), "cuts": scene.cuts, "sent": scene.sent}
            if not frames or at == frame.side
            else None
            for at, (side, scene) in enumerate(zip(sides, frame.scenes, strict=True))
        ]
        where = {"ns": frame.time_ns, "step": frame.step, "side": frame.side, "node": frame.node}
        frames.append(where | sides[frame.side].describe(frame) | {"scenes": scenes})
    return {
        "number": number, "first": low, "frames": frames, "count": count,
        "done": timeline.done or count == end,
        "sides": [_lists(side, low, high) for side in sides],
    }  # fmt: skip


def _lists(side: _Side, low: int, high: int) -> Json:
    recording = side.recording
    flights = [
        flight
        for flight in recording.flights
        if 0 <= flight.sent.index < high and (flight.ended is None or flight.ended.index >= low)
        if flight.ended or flight.stage != "unknown"
    ]
    findings: list[list[Any]] = [
        [
            each.name,
            each.verdict,
            side.renderer.reason(each.reason),
            each.frame.index if each.frame else 0,
        ]
        for each in recording.findings
    ]
    return {
        "messages": [side.message(flight) for flight in flights],
        "operations": side.operations(low, high),
        "invariants": sorted(recording.invariants),
        "findings": [each for each in findings if each[3] < high],
    }
