"""The record of one request, from which downtime and the latency of phases are computed."""

from typing import NamedTuple


class Request(NamedTuple):
    """When a request was due and when it ended, the index of its client, and three flags.

    `timed`: its duration counts as a latency.
    """

    due_ns: int
    end_ns: int
    client: int
    read: int
    answered: int
    timed: int
