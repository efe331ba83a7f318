"""A register in which each server keeps its own copy and never replicates it.

With one server the register is correct. With two it is not linearizable: a client writes at the
first server, gets an acknowledgement, and reads the old value at the second. This is the smallest
model with a counterexample.
"""

from collections.abc import Iterable
from typing import Any

from benchmarks.checkers.registers import Get, GetOk, Put, PutOk, register_system
from concur.verify import Behaviour, Step, System


class Server(Behaviour):
    """Its state is the value."""

    def __init__(self, place: int) -> None:
        self.name = f"s{place + 1}"

    def start(self) -> Iterable[Step]:
        yield Step(None)

    def receive(self, state: str | None, source: int, message: Any) -> Iterable[Step]:
        match message:
            case Put(request, value):
                yield Step(value, ((source, PutOk(request)),))
            case Get(request):
                yield Step(state, ((source, GetOk(request, state)),))


def single_copy_register(clients: int, servers: int = 1) -> System:
    places: list[Behaviour] = [Server(place) for place in range(servers)]
    return register_system("single-copy register", places, clients)
