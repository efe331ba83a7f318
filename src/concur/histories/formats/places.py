"""Translate the event numbers of evidence into the indices or lines of the history's file.

A history numbers its events from 0, without those that the reader skipped, such as the nemesis's.
"""

import re
from array import array
from bisect import bisect_right

MENTION = re.compile(
    r"""(?<!\w)(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""  # a quoted value, which stays as it is
    r"|\b([Ee])vent(s?) (\d{1,18})(?:(-| and )(\d{1,18}))?"
)


class Places:
    """The place of each event, stored as runs of events whose places are consecutive."""

    def __init__(self) -> None:
        self._starts = array("q", [0])
        self._offsets = array("q", [0])
        self._is_line = bytearray(1)

    def add(self, event: int, place: int, is_line: bool) -> None:
        """Record the line or the index of the next event."""
        if place - event != self._offsets[-1] or is_line != self._is_line[-1]:
            self._starts.append(event)
            self._offsets.append(place - event)
            self._is_line.append(is_line)

    def of(self, event: int) -> tuple[str, int]:
        """Return "event" and the index of an event in the file, or "line" and its line."""
        run = bisect_right(self._starts, event) - 1
        return "line" if self._is_line[run] else "event", event + self._offsets[run]

    def translate(self, text: str) -> str:
        """Return a line of evidence with each "event N" replaced by its place in the file."""
        return MENTION.sub(self._mention, text)

    def _mention(self, found: re.Match[str]) -> str:
        if found[3] is None:
            return found[0]
        noun, first = self.of(int(found[3]))
        word = noun.capitalize() if found[1] == "E" else noun
        if found[5] is None:
            return f"{word}{found[2]} {first}"
        other, last = self.of(int(found[5]))
        if other != noun:
            return f"{word} {first} and {other} {last}"
        return f"{word}{found[2]} {first}{found[4]}{last}"
