"""Copies of one command or reply share a topic, which no other message in flight has."""

from concur.messages import Command
from concur.parts.client import Overloaded, Reply, Request
from concur.serve.net.repeats import topic_of
from concur.sessions import IN_FLIGHT_MAX


def test_only_copies_of_a_message_in_flight_share_its_topic():
    topics = [
        topic_of(group, message)
        for group in ("", "audit")
        for seq in range(100, 100 + IN_FLIGHT_MAX)
        for message in (Request(Command("s", seq, b"")), Reply("s", seq, b""))
    ]
    assert len(set(topics) - {""}) == len(topics)
    assert topic_of("", Request(Command("s", 100, b""), again=True)) == topics[0]
    assert topic_of("", Overloaded("s", 100)) == ""
