"""Draw a fault schedule for Honu from a seed, and run it."""

import traceback
from dataclasses import dataclass
from pathlib import Path
from random import Random

from tests.lifecycle.campaign import Campaign
from tests.lifecycle.files import scratch
from tests.lifecycle.honu.actions import ACTIONS, forget_departed, heal, release_stranded_batches
from tests.lifecycle.honu.cluster import Cluster
from tests.lifecycle.honu.faults import FAULTS
from tests.lifecycle.honu.simulation import Simulation
from tests.lifecycle.oracle import Violation
from tests.lifecycle.schedule import Result, cpu_limit

WRITES = ("put", "delete", "increment", "atomic-batch")
SETTLE_S = 90
SLOW_SETTLE_S = 400
"""How long the sites may take to converge in the end, without and with a slow link."""


@dataclass(frozen=True)
class Schedule:
    """`size` sites on `engine`. A step is an action's name and its seed."""

    engine: str
    size: int
    seed: int
    steps: tuple[tuple[str, int], ...]

    @classmethod
    def draw(cls, engine, seed):
        """Enable only a few actions, so that the same ones meet again and again (swarm testing)."""
        rng = Random(f"honu {seed}")
        enabled = [*WRITES, *rng.sample(sorted(ACTIONS.keys() - set(WRITES)), rng.randint(3, 8))]
        if {"remove", "remove-each-other"} & set(enabled):
            enabled.append("rejoin")
        steps = [(rng.choice(enabled), rng.randrange(1000)) for _ in range(rng.randint(5, 24))]
        return cls(engine, rng.choice((2, 3, 3, 4)), seed, tuple(steps))

    @classmethod
    def parse(cls, text):
        engine, size, seed, *steps = text.split()
        pairs = tuple((name, int(n)) for name, n in (step.split(":") for step in steps))
        return cls(engine, int(size), int(seed), pairs)

    def __str__(self):
        steps = (f"{name}:{seed}" for name, seed in self.steps)
        return " ".join((f"{self.engine} {self.size} {self.seed}", *steps))


def run(schedule, backend=Simulation, verbose=False):
    """Run `schedule`. With `verbose`, the result's lines include the sites' logs."""
    lines, violation = [], None
    with scratch() as root, backend(schedule.seed, lines.append if verbose else None) as system:
        cluster = Cluster(schedule, system, Path(root), lines.append)
        system.callback(cluster.kill_all)
        try:
            with cpu_limit():
                _found(cluster, schedule.size, Random(schedule.seed))
                for name, seed in schedule.steps:
                    rng = Random(f"{name} {seed}")
                    cluster.note(f"== {name}:{seed}")
                    cluster.counts[name] += ACTIONS[name](cluster, rng)
                    cluster.wait(rng.choice((0, 0, 0.01, 0.1, 0.5, 1, 2)))
                cluster.note("== the end")
                _finish(cluster)
        except Violation as raised:
            violation = raised
        except Exception:
            violation = Violation("crash", traceback.format_exc(-6))
        lines = [*lines, f"traffic {system.network.checksum:08x}"]
    return Result(schedule, violation, cluster.counts, lines)


def _found(cluster, size, rng):
    sites = [cluster.new_site(), cluster.new_site()]
    for site in sites:
        cluster.choose_peers(site, rng)
        cluster.open(site)
    for _ in range(size - 2):
        ACTIONS["add-site"](cluster, rng)
    cluster.wait(rng.choice((0, 1, 2, 2)))


def _finish(cluster):
    """Start all sites and do what their status advises. They must then converge unprompted."""
    sites, oracle, system = cluster.sites, cluster.oracle, cluster.system
    heal(cluster, None)
    for site in sites:
        if not site.db:
            cluster.open(site)
    began_s = system.now
    end_s = began_s + (SLOW_SETTLE_S if system.network.rates else SETTLE_S)
    disks = [site.disk for site in sites]

    def settle(problem):
        while why := problem():
            if system.now > end_s:
                raise why
            cluster.wait(1)
            for site in sites:
                cluster.rejoin(site)
            if system.now > began_s + 5:
                _introduce(cluster)
            if system.now > began_s + 20:
                release_stranded_batches(cluster)

    def divergence():
        why = oracle.difference(disks)
        return why and Violation("divergence", why)

    def unconfirmed():
        for site in sites:
            forget_departed(cluster, site)
            _drop_unused_addresses(cluster, site)
            if not cluster.wait_for_peers(site, timeout_s=(end_s - began_s) / 20):
                return Violation("endless wait", f"wait_for_peers does not return at {site}")
        return divergence()

    settle(divergence)
    settle(unconfirmed)
    cluster.counts["writes"] += len(oracle.writes)
    cluster.counts["writes excused: every copy was destroyed"] += oracle.check_survival(disks)
    cluster.counts["tombstones collected"] += sites[0].db.status().tombstones_collected


def _drop_unused_addresses(cluster, site):
    """Correct `peers` if it has an address that no known member has had, and no site has now."""
    peers = site.db.status().peers
    silent = {peer.address for peer in peers} - {peer.address for peer in peers if peer.replica}
    if silent - {each.address for each in cluster.sites if each.listens}:
        site.peers = tuple(each.address for each in cluster.sites[:2] if each is not site)
        cluster.close(site)
        cluster.open(site)
        cluster.counts["sites with an unused address in `peers`"] += 1


def _introduce(cluster):
    """Join a site to the first one, if no chain of known addresses in one cluster leads there."""
    sites = cluster.sites
    status = {site: site.db.status() for site in sites}

    def knows(site, other):
        listed = {peer.address for peer in status[site].peers if peer.state != "removed"}
        related = status[site].cluster_id == status[other].cluster_id
        return related and other.listens and other.address in {*listed, *site.peers}

    joined = [sites[0]]
    for site in joined:
        joined += [s for s in sites if s not in joined and (knows(site, s) or knows(s, site))]
    for site in [each for each in sites if each not in joined][:1]:
        site.peers = (sites[0].address,)
        cluster.close(site)
        cluster.open(site)
        site.db.accept_peer(sites[0].address)
        cluster.counts["sites that needed a new address in `peers`"] += 1
        cluster.wait(5)


HONU = Campaign(
    "tests.lifecycle.honu", Schedule, run, ACTIONS, FAULTS, "--engines", ("sqlite",), Simulation
)
