"""The operator's sites: their machines, directories and open databases."""

import itertools
import shutil
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from concur import honu
from tests.lifecycle.files import read_image, write_image
from tests.lifecycle.honu.oracle import SIBLING_PREFIXES, Disk, Oracle
from tests.lifecycle.honu.simulation import Machine
from tests.lifecycle.oracle import Violation

SITES_MAX = 6


@dataclass(eq=False)
class Site:
    name: str
    directory: Path
    machine: Machine
    disk: Disk
    oracle: Oracle
    listens: bool = True
    peers: tuple[str, ...] = ()
    db: honu.Database | None = None
    named: set = field(default_factory=set)
    """The addresses that it has passed to `wait_for_peers`."""

    @property
    def address(self):
        return f"{self.machine.ip}:7201"

    def __str__(self):
        return self.name


@dataclass
class Image:
    """A copy of the files of `site`, and what they show."""

    site: Site
    files: dict
    disk: Disk


class Cluster:
    """The first two sites hold all keys, listen, and are never retired, so all can converge."""

    def __init__(self, schedule, system, root, log):
        self.system, self.root, self.engine = system, root, schedule.engine
        self.oracle, self.counts = Oracle(), Counter()
        self.sites, self.images, self.vacated = [], [], []
        self.disks = {}
        """Every disk that a site has had, with the writes that it showed at first."""
        self.numbers = itertools.count(1)
        self._log, self._all = log, []
        rng = Random(f"cluster {schedule.seed}")
        self._options = {
            "interval_s": rng.choice((0.125, 0.5, 0.5, 1)),
            "maintenance_interval_s": rng.choice((0.5, 0.5, 2, 60)),
            "retention": rng.choice(("one", "all")),
            "merge": dict.fromkeys(SIBLING_PREFIXES, max),
        }

    def note(self, text):
        self._log(f"{self.system.now:8.2f} {text}")

    @property
    def running(self):
        return [site for site in self.sites if site.db]

    def new_ip(self):
        return f"127.0.1.{next(self.numbers)}"

    def new_site(self, prefixes=("",), listens=True, oracle=None):
        """Return a site with an empty directory. With an `oracle`, it is not one of `sites`."""
        number = next(self.numbers)
        name = f"s{number}"
        machine = Machine(f"127.0.1.{number}", number, name)
        disk = Disk(name, prefixes)
        site = Site(name, self.root / name, machine, disk, oracle or self.oracle, listens)
        self.disks[disk] = set()
        self._all.append(site)
        if oracle is None:
            self.sites.append(site)
        return site

    def choose_peers(self, site, rng):
        others = [each.address for each in self.sites if each.listens and each is not site]
        site.peers = tuple(rng.sample(others, min(len(others), rng.choice((1, 1, 2)))))

    def open(self, site, replicates=True, **options):
        options |= self._options
        if not replicates:
            options |= {"interval_s": None, "maintenance_interval_s": None}
        else:
            options |= {"listen": site.address if site.listens else None, "peers": site.peers}
        if site.disk.prefixes != ("",):
            options["prefixes"] = list(site.disk.prefixes)
        with self.system.on(site.machine):
            site.db = honu.open(site.directory, engine=self.engine, **options)
        if replicates:
            site.db._driver.on_pull = lambda: self._observe_in_loop(site)
            site.disk.addresses.add(site.address)
        where = f"at {site.address}" if site.listens else "to dial"
        self.note(f"{site} opens {where} as {site.db.replica}, with peers {list(site.peers)}")
        self.observe(site)

    def close(self, site):
        if site.db:
            with self.system.on(site.machine):
                site.db.close()
            site.db = None
            self.note(f"{site} closes")

    def kill(self, site):
        """End the program of `site` between two transactions. It leaves no token."""
        if site.db:
            files, tokens = read_image(site.directory), set(site.machine.tokens)
            if site.db._driver:
                site.db._driver.loop.kill()
            with self.system.on(site.machine):
                site.db.close()
            site.db, site.machine.tokens = None, tokens
            write_image(site.directory, files)
            self.note(f"{site} is killed")

    def kill_all(self):
        for site in self._all:
            self.kill(site)

    def take_image(self, site, by_backup=False):
        directory = site.directory
        if by_backup:
            site.db.backup(directory := self.root / f"backup{next(self.numbers)}")
        self.note(f"{site} is {'backed up' if by_backup else 'copied'}")
        self.images.append(Image(site, read_image(directory), site.disk.copy(site.name)))
        return self.images[-1]

    def replace_disk(self, site, image=None):
        """Destroy the directory of a closed site, and put `image` there if there is one."""
        shutil.rmtree(site.directory, ignore_errors=True)
        self.system.restores |= image is not None
        site.disk = image.disk.copy(site.name) if image else Disk(site.name, site.disk.prefixes)
        self.disks[site.disk] = site.disk.current
        write_image(site.directory, image.files if image else {})
        self.note(f"{site} gets " + (f"an image of {image.site}" if image else "an empty disk"))

    def write(self, site, values, call, atomic=False):
        """Make the writes `values` by `call(db)`. Return False if the site was removed."""
        self.observe(site)
        try:
            ticket = call(site.db)
        except honu.Removed:
            self.counts["writes refused by a removed site"] += 1
            return False
        self.note(
            f"{site}: {site.oracle.record(site.disk, site.db, values, ticket, atomic)!s:.200}"
        )
        return True

    def rejoin(self, site):
        """Return whether `site` said that it was removed, and has rejoined."""
        if "removed" not in (site.db.status().replication_error or ""):
            return False
        with self.system.on(site.machine):
            site.db.rejoin()
        self.note(f"{site} rejoins as {site.db.replica}")
        return True

    def observe(self, *sites):
        for site in sites or self.running:
            site.oracle.observe(site.disk, site.db)

    def _observe_in_loop(self, site):
        try:
            self.observe(site)
        except Violation as violation:
            self.system.violation = self.system.violation or violation

    def wait(self, seconds):
        self.system.sleep(seconds)
        self.observe()

    def wait_for_peers(self, site, *addresses, timeout_s):
        """Return whether the call succeeded. If so, check that it has kept its promise."""
        self.observe()
        held = {each.disk: each.disk.current for each in self.sites}
        gone, db, disk = self.disks.keys() - held.keys(), site.db, site.disk
        members = _members(site)
        site.named.update(addresses)
        try:
            db.wait_for_peers(*addresses, timeout_s=timeout_s)
        except (honu.PeerTimeout, honu.Closed) as error:
            self.note(f"{site} waits in vain: {error}".replace(f"{self.root}/", ""))
            self.counts["waits that timed out"] += 1
            return False
        self.note(f"{site} has waited for {list(addresses) or 'all'}")
        self.observe()
        removed = {peer.replica for peer in db.status().peers if peer.state == "removed"}
        for peer in addresses or sorted(members - removed):
            problems = [
                self.oracle.missing(other, filter(lambda w: disk.holds(w.key), held[disk]))
                + self.oracle.missing(disk, held.get(other, self.disks[other]))
                for other in self.disks
                if other not in gone and other is not disk
                if peer in other.replicas | other.addresses
            ]
            if all(problems):  # of two stores with one id, either may confirm
                why = f"one lacks {problems[0][0]}" if problems else "it is gone"
                raise Violation("early return", f"{site} has waited for {peer}, but {why}")
        self.counts["waits that were checked"] += 1
        return True

    def read_with_ticket(self, site, write, timeout_s):
        with suppress(honu.TicketTimeout):
            site.db.get(write.key, ticket=write.ticket, timeout_s=timeout_s)
            self.observe(site)
            self.oracle.require(site.disk, [write], "early return", "after a read with its ticket")
            self.counts["tickets that were checked"] += 1


def _members(site):
    """Return the ids for which `wait_for_peers` at `site` promises to wait."""
    return {
        peer.replica
        for peer in site.db.status().peers
        if peer.replica and peer.state != "removed"
        if site.listens or not peer.address.startswith("dial-only")
    }
