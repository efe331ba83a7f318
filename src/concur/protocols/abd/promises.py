"""What the messages of ABD commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Statement, Unique
from concur.protocols.abd.messages import Store


def promises(m: Message) -> Iterator[Statement]:
    """A tag stands for one value of its key."""
    if isinstance(m, Store):
        yield Unique(("value", m.key, m.entry.tag), m.entry.body)
