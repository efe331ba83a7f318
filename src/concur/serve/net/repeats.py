"""Keep retries of large commands and replies from piling up on a slow link.

A client sends a command again after each `retry_s`, and each copy of a read gets a reply. On a link
with a backlog, those copies would fill its queue, and delay the replication that shares it.
"""

from concur.messages import Message
from concur.parts.client import Reply, Request
from concur.sessions import IN_FLIGHT_MAX

LARGE_BYTES = 64 << 10


def topic_of(group: str, message: Message) -> str:
    """Return the topic for `is_congested` that all copies of `message` share, or "" if it has none.

    A session's commands in flight have different topics, and a link remembers only a few.
    """
    if type(message) is Request:
        return f"request {group} {message.command.seq % (2 * IN_FLIGHT_MAX)}"
    if type(message) is Reply:
        return f"reply {group} {message.seq % (2 * IN_FLIGHT_MAX)}"
    return ""
