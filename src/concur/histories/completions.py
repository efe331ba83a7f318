"""Interpret completions: what an error claims about the state, and whether a write was echoed.

A `fail` had no effect, but its error may be an observation, such as "key does not exist". A model
declares which of those it can use. The verdict names every other error, unless it is known to say
nothing about the state, so that an unfamiliar spelling cannot hide a claim.
"""

import re
import warnings
from functools import lru_cache
from typing import Any

from msgspec.structs import replace

from concur.errors import InputWarning
from concur.histories.explain import phrase
from concur.histories.history import Event, History, Operation
from concur.histories.identity import identity
from concur.histories.places import bad_event, is_citing_file

MISMATCH = "mismatch"
"""The error of a compare-and-set that found another value."""
ABSENT, EMPTY = "absent", "empty"
CLAIMS = {
    **dict.fromkeys(("keydoesnotexist", "keynotfound", "nosuchkey", "notfound"), ABSENT),
    **dict.fromkeys(("mismatch", "preconditionfailed"), MISMATCH),
    "empty": EMPTY,
}
"""The claim of an error, by the letters of its name."""
STATELESS = re.compile(
    r"timed?out|deadline|unavailable|overloaded|connect|leader|quorum|abort|txnconflict|crash"
    r"|nodenotfound|notsupported|malformed"
)
"""Matches the name of an error that is about the request or the service."""
UNUSED = "unused: "
"""The prefix of an `outcome` whose error was not used."""
ALTERED = "a write completed with another value; the invoked value counts"
ACKS = (None, "", "ok", ":ok", "OK")
"""Results that only acknowledge a write."""


@lru_cache(maxsize=1024)
def _name(error: str | None) -> str:
    """Return the letters of an error's name: "notfound" for `[:not-found "no key 3"]`."""
    found = re.search(r"\w[\w -]*", error or "")
    return re.sub("[^a-z]", "", found[0].lower()) if found else ""


def claim_of(error: str | None) -> str:
    """Return ABSENT, MISMATCH or EMPTY, or "" if the error makes no known claim."""
    return CLAIMS.get(_name(error), "")


def evidence(model: Any, f: str, error: str | None) -> str:
    """Return what a failed `f` is to `model`: MISMATCH, the name of a read of null, or ""."""
    if hasattr(model, "failure_shows"):
        return str(model.failure_shows(f, claim_of(error)))
    keeps_failures = model is not None and not hasattr(model, "admit_history")
    return MISMATCH if keeps_failures and (f, error) == ("cas", MISMATCH) else ""


def as_null_read(event: Event, f: str) -> Event:
    """Return an event of a failed operation as that of a successful `f` that returns null."""
    return replace(event, f=f, value=None, type="invoke" if event.type == "invoke" else "ok")


def outcome(f: str, kind: str | None, error: str | None, model: Any = None) -> str | None:
    """Return a completion's type, or UNUSED and its error if `model` ignores a possible claim."""
    if kind == "fail" and (error or f == "cas"):  # Jepsen records a mismatch without an error
        ignored = not evidence(model, f, error) and not STATELESS.search(_name(error))
    else:
        ignored = kind == "info" and bool(claim_of(error))
    if not ignored:
        return kind
    return UNUSED + " ".join(re.findall(r"[\w-]+", (error or "no reason given")[:80]))


def is_altered(f: str, value: Any, kind: str | None, result: Any) -> bool:
    """Return whether an operation that returns nothing completed with another argument."""
    if f == "delete" or result in ACKS or identity(result) == identity(value):
        return False
    if type(result) is bool and f in ("add", "remove"):
        return False  # a set says whether it changed
    if kind != "ok":  # its value may be the text of its error
        return type(result) is type(value) and type(value) is not str
    return result is not True or value is False


def require_echo(op: Operation) -> None:
    """Raise BadInput if `op`, which returns nothing, completed with another argument.

    A history built in Python only gets a warning: `History.complete` takes a result, not an echo.
    """
    if not is_altered(op.f, op.value, op.type, op.result):
        return
    if is_citing_file():
        problem = f"{op.f} of {phrase(op.value)} completed with {phrase(op.result)}"
        raise bad_event(op.return_index, f"{problem}, expected the invoked value or null")
    warnings.warn(ALTERED, InputWarning, stacklevel=2)


def require_echoes(history: History, names: tuple[str, ...]) -> None:
    """Apply `require_echo` to the operations called `names`."""
    rows = zip(history._fs, history._values, history._types, history._results, strict=True)
    for number, row in enumerate(rows if names else ()):
        if row[0] in names and row[1] is not row[3] and is_altered(*row):
            require_echo(history.operations()[number])
            return
