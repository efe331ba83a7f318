"""Real embedded clusters for tests."""

from contextlib import ExitStack, contextmanager

import concur
from concur.serve.local import free_ports

DEADLINE_S = 60


def addresses(names="abc"):
    ports = free_ports(len(names))
    return {name: f"127.0.0.1:{port}" for name, port in zip(names, ports, strict=True)}


@contextmanager
def cluster(folder, nodes, **options):
    """Yield the ready nodes of a cluster by name, all embedded in this process."""
    options = {"linger_s": 0, "timeout_s": DEADLINE_S} | options
    with ExitStack() as stack:
        members = {
            name: stack.enter_context(
                concur.embed(name, nodes, directory=folder / name, wait=False, **options)
            )
            for name in nodes
        }
        for node in members.values():
            node.wait_ready(DEADLINE_S)
        yield members
