"""The network and cost model for the network-ordered, clock-ordered and one-sided protocols.

All of their benchmarks use one rack and one cost model, which were fixed before the first
measurement. Each benchmark prints them.

* A server spends 2 µs of CPU time on each message that it receives or sends, as in the default cost
  model. An unreplicated server thus executes 250,000 commands per second, close to the 260,000 that
  FrankenPaxos recorded for its own.
* A message takes 1 µs ± 10 % from one network card through a switch to another, which is half of an
  RDMA round trip of about 2 µs.
* A switch works at line rate, and a network card serves a remote memory request in 0.3 µs.
* Disk writes are free, because all of these papers keep their logs in memory.
"""

from benchmarks import calibration
from concur.simulate.costs import Costs, Cpu, Disk
from concur.simulate.networks import network

COSTS = Costs(
    server=Cpu(receive_ns=2_000, send_ns=2_000, byte_ps=500),
    client=Cpu(0, 0, 0),
    switch=Cpu(50, 50, 0),
    memory=Cpu(300, 0, 80),
    disk=Disk(0, 0),
)

RACK = network("rack")


def show() -> None:
    """Print the network, the cost model and the calibration."""
    print("a message through a switch: 1 µs, normal, standard deviation 10 %; 40 Gbit/s a link")
    for kind in ("server", "switch", "memory"):
        cpu = COSTS.of(kind)
        print(
            f"{kind}: {cpu.receive_ns / 1e3:g} µs a message received, {cpu.send_ns / 1e3:g} µs "
            f"sent, {cpu.byte_ps / 1e3:g} ns a byte"
        )
    print("clients cost nothing; nothing is written to disks")
    calibration.show()


if __name__ == "__main__":
    show()
