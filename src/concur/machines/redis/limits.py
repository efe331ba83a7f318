"""The limits on what one command of the Redis machine may visit and return."""

from typing import Any

from concur.machines.base import Refused
from concur.machines.redis.commands import ELEMENTS_MAX, LONG_ELEMENTS_MAX, REPLY_LENGTH_MAX
from concur.machines.redis.unlimited import use_exemption

TOO_COSTLY = "it takes too long to compare so many bytes of keys with this pattern"
TOO_LONG = f"the reply would be longer than {REPLY_LENGTH_MAX} bytes"
TOO_MANY = "this concerns more than"


def bounded(found: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return `found`, whose items are bytes or None. Raises Refused if a reply cannot hold them."""
    if sum(map(len, filter(None, found))) > REPLY_LENGTH_MAX:
        raise Refused(TOO_LONG)
    return found


def allowed(count: int, most: int = ELEMENTS_MAX) -> int:
    """Return how many of `count` elements a command with the count limit `most` may visit."""
    return min(count, LONG_ELEMENTS_MAX if count > most and use_exemption() else most)


def limited(count: int, most: int = ELEMENTS_MAX) -> int:
    """Return `count`. Raises Refused if one command may not visit so many elements."""
    if count > most and count > (most := allowed(count, most)):
        raise Refused(f"{TOO_MANY} {most} elements; use a count, a range or a scan")
    return count
