"""What every figure of the network-ordered, clock-ordered and one-sided protocols is measured in.

One rack, one cost model, written down before the first figure was made; each command prints it.

* A server takes 2 µs of CPU for a message that it receives and for one that it sends, as in the
  default cost model: an unreplicated server does a quarter of a million commands a second, near the
  260,000 that FrankenPaxos recorded for its own.
* A message takes 1 µs from one network card through a switch to another, give or take a tenth:
  what a round trip of about two microseconds with RDMA leaves for each way.
* A switch works at line rate, and a card that serves memory takes 0.3 µs for a request.
* Nothing is written to disks: these papers keep their logs in memory, all of them.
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
    """Print the setting, and how fast this machine is."""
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
