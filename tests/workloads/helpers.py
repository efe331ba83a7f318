"""Read a recorded workload, and list its commands."""

import warnings
from typing import Any

import pytest

from concur.errors import InputWarning
from concur.workloads import Workload, workload


@pytest.fixture
def read(tmp_path):
    """Write a file, and return its workload and the notes."""

    def write_and_read(content, parameters="", name="export.dat", **options):
        path = tmp_path / name
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", InputWarning)
            load = workload(f"{path}{parameters}", **options)
        return load, [str(note.message).partition(": ")[2] for note in caught]

    return write_and_read


Asked = list[tuple[int, Any]]


def ask(load: Workload, index: int = 0, clients: int = 1) -> Asked:
    """What one client asks, and when, if every command takes no time."""
    script = load.client(index, clients, 1)
    asked, now = [], 0
    while (due := script.next_command(now, None)) is not None:
        now += due[0]
        asked.append((now, due[1]))
    return asked


def commands(load: Workload, index: int = 0, clients: int = 1) -> list[Any]:
    return [command for _, command in ask(load, index, clients)]
