"""`Recording`: the requests of a trace in memory, and their assignment to simulated clients."""

import heapq
from array import array
from fractions import Fraction
from typing import Any

import msgspec

from concur.errors import BadInput
from concur.machines import Machine

GIVEN = -1
ABSENT = -2


class Row(msgspec.Struct, frozen=True, gc=False):
    """One request. `size` is that of a value to generate, or `GIVEN` or `ABSENT`."""

    f: str
    key: Any
    value: Any
    size: int

    def command(self, label: int | str, machine: Machine[Any, Any]) -> Any:
        """Return the command. A generated value starts with `label`. Raises BadInput."""
        value = self.value
        if self.size >= 0:
            # Unique, so that a checker can tell from which write a read got its value.
            value = f"{label}.".ljust(self.size, "-")
            if self.f == "cas":
                value = (None, value)
        return machine.command(self.f, self.key, value)


class Recording:
    """The requests of a trace, in the order of their times, or else of the file."""

    def __init__(self) -> None:
        self.rows: list[Row] = []
        self.times: array[int] = array("q")
        """For each row, nanoseconds since the first row. Empty unless `timed`."""
        self.places: array[int] = array("L")
        """For each row, its index in `regions`; 0 in a trace without regions."""
        self.clients: array[int] = array("L")
        """For each row, the number of its client (or else of the row itself) within its region."""
        self.regions: list[str] = []
        self.senders: list[int] = []
        """For each region, the number of recorded clients, or else of rows."""
        self.timed = False
        self.named = False
        """Whether the rows name their clients."""
        self.initial: list[Row] = []
        """Writes of the values that the trace reads before it writes them."""
        self.sorted_rows = 0
        """How many rows were read, if they had to be sorted."""
        self.audit_log = False
        self.digest = ""
        self.machine = ""
        self.notes: list[str] = []
        self._shares: list[array[int]] = []

    def placement(self, clients: int) -> list[int]:
        """Return the index in `regions` of each of `clients` simulated clients.

        Every region gets one client. Each further client goes to the region with the most recorded
        clients (or rows) per simulated client. If `clients` equals the number of recorded clients,
        they therefore match one to one.
        """
        if clients < len(self.regions):
            raise BadInput(
                f"{clients} clients for a trace with {len(self.regions)} regions, "
                f"expected at least one client for each region"
            )
        places = list(range(len(self.senders)))
        heap = [(-Fraction(count), place, 1) for place, count in enumerate(self.senders)]
        heapq.heapify(heap)
        while len(places) < clients:
            _, place, given = heap[0]
            places.append(place)
            heapq.heapreplace(heap, (-Fraction(self.senders[place], given + 1), place, given + 1))
        return places

    def split(self, clients: int) -> list["array[int]"]:
        """Return the positions of each simulated client's rows. Raises BadInput."""
        if len(self._shares) != clients:
            shares: list[array[int]] = [array("L") for _ in range(clients)]
            local: list[list[array[int]]] = [[] for _ in self.senders]
            for share, place in zip(shares, self.placement(clients), strict=True):
                local[place].append(share)
            for position, (place, client) in enumerate(zip(self.places, self.clients, strict=True)):
                local[place][client % len(local[place])].append(position)
            self._shares = shares
        return self._shares

    def due_ns(self, position: int, lap: int) -> int:
        """Return the time of a row after `lap` whole replays, which are one mean gap apart."""
        span_ns = self.times[-1]
        return self.times[position] + lap * (span_ns + span_ns // max(len(self.rows) - 1, 1))

    def command(self, position: int, machine: Machine[Any, Any], lap: int = 0) -> Any:
        """Return the command of a row after `lap` whole replays. Raises BadInput."""
        return self.rows[position].command(position + lap * len(self.rows), machine)
