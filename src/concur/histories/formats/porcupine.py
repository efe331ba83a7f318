"""Read Jepsen's text histories: `history.txt`, and the etcd logs that come with Porcupine.

    3	:invoke	:cas	[1 4]
    3	:info	:cas	[1 4]	:timeout
    INFO  jepsen.util - 3	:fail	:cas	[1 4]

The columns are process, type, f, value and an optional error. There are no times, so file order is
used. Jepsen prints an error verbatim, possibly over several lines. Lines of other loggers are
skipped and counted.

In Porcupine's logs, a failed compare-and-set without an error found another value. That is
evidence, so it gets the error `mismatch`, as in Concur's own files.
"""

import re
from collections.abc import Iterator
from typing import Any

from concur.histories.formats.base import Format, Source
from concur.histories.formats.edn import parse_edn
from concur.histories.formats.jepsen import jepsen_events
from concur.histories.formats.members import NEMESIS
from concur.histories.history import Event

TYPE = r":(?:invoke|ok|fail|info)\b"
LINE = re.compile(rf"(INFO\s+jepsen\.util - )?(\S+)[\t ]+({TYPE})[\t ]+(\S+)[\t ]+(\S.*)")
ANY_TYPE = re.compile(TYPE)
OTHER = re.compile(r"[A-Z]+\s+(?!jepsen\.util )\S+ - ")
HEAD = re.compile(rb"\s*(?:[A-Z]+\s+\S+ - [^\n]*\n)*?INFO\s+jepsen\.util - ")
TEXT_HEAD = re.compile(rb"\s*\S+[\t ]+" + TYPE.encode())


def porcupine_events(source: Source) -> Iterator[Event]:
    """Return the events of a log or a `history.txt`, which are read on demand."""
    return jepsen_events(source, _maps(source))


FORMATS = (
    Format("porcupine", "Porcupine's etcd log", HEAD.match, porcupine_events),
    Format("txt", "Jepsen's history.txt", TEXT_HEAD.match, porcupine_events),
)


def _maps(source: Source) -> Iterator[dict[str, Any]]:
    error = ""
    for line in source.lines():
        try:
            text = line.decode().strip()
        except UnicodeDecodeError:
            raise source.bad("expected UTF-8") from None
        if not text:
            continue
        if OTHER.match(text):
            source.note("skipped lines of other loggers")
            continue
        found = LINE.fullmatch(text)
        if found is None and error and not ANY_TYPE.search(text) and not text[0].isdigit():
            source.note("skipped lines that continue an error")
            continue
        if found is None:
            raise source.bad(
                f"expected process, type, f and value, as in 3 :ok :read 1, found {text[:60]!r}"
            )
        logged, process, kind, f, rest = found.groups()
        value, _, error = rest.partition("\t")
        if process in NEMESIS:
            yield {":process": process}
            continue
        members = {":process": _name(source, process), ":type": kind, ":f": _name(source, f)}
        members[":value"] = parse_edn(source, value)
        if error:
            members[":error"] = error.strip()
        elif logged and kind == ":fail" and f == ":cas":
            members[":error"] = "mismatch"
        yield members


def _name(source: Source, column: str) -> Any:
    if column.isdecimal() and len(column) < 19:
        return int(column)
    return parse_edn(source, column) if column[0] in '"-' else column
