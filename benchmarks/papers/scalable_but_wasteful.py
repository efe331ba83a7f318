"""Compare EPaxos with Multi-Paxos on dedicated machines, and under a fixed CPU budget.

Matte, Charapko and Aghayev, "Scalable but Wasteful: Current State of Replication in the Cloud"
(HotStorage 2021), ran five replicas with few conflicts. EPaxos had 15 to 25 % more throughput on
dedicated machines, but Multi-Paxos had twice its throughput with a fixed amount of resources.

The paper packs several clusters onto the same machines; here the replicas of one share the cores.
Batching is off, and 2 % of the commands conflict. The simulator charges for messages, bytes and the
work on dependencies. The price of that work comes from Concur's own cluster, not from the paper.
"""

from benchmarks.common import Table
from benchmarks.papers import setting
from benchmarks.papers.epaxos import saturate
from benchmarks.papers.setting import parse_load
from concur import MultiPaxos
from concur.protocols.epaxos import EPaxos

REPLICAS = 5
CONFLICTS = 0.02
PUBLISHED = {None: 1.2, 1: 0.5}
"""EPaxos relative to Multi-Paxos, by the cores that all replicas share; None: one each."""


def main() -> None:
    load = parse_load(__doc__, ms=20.0)
    setting.show()
    table = Table("cores:<9 | protocol:<11 | commands/s:10,.0f | CPU µs per command:18.1f")
    print()
    table.heading()
    for cores, published in PUBLISHED.items():
        rates = []
        longer = load._replace(ms=load.ms * (REPLICAS if cores else 1))  # for as many commands
        for protocol in (EPaxos(batch_max=1), MultiPaxos(batch_max=1)):
            metrics = saturate(protocol, REPLICAS, CONFLICTS, longer, cores=cores).metrics_
            rates.append(metrics["throughput"])
            label = f"{cores} shared" if cores else "dedicated"
            table.row(label, protocol.name, rates[-1], metrics["cpu_us_per_command"])
        gain = rates[0] / rates[1]
        print(
            f"{'':4}EPaxos has {gain:.2f} times the throughput "
            f"(paper: {published}, {gain / published - 1:+.0%})"
        )


if __name__ == "__main__":
    main()
