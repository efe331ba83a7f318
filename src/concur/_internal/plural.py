"""Format counts and lists in English."""

from collections.abc import Iterable


def counted(number: int, one: str, many: str = "") -> str:
    """Return text such as `1 state` or `2,000 states`. Pass `many` for an irregular plural."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def listed(items: Iterable[str], conjunction: str = "and") -> str:
    """Return text such as `a, b and c`."""
    words = list(items)
    if len(words) < 2:
        return "".join(words)
    return f"{', '.join(words[:-1])} {conjunction} {words[-1]}"


def batches(executed: int) -> str:
    """Return a node's `executed` count for an operator: clients and gateways batch commands."""
    return f"{counted(executed, 'batch', 'batches')} of commands"
