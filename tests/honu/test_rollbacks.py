"""A site that is rolled back with its memory, and first meets a site that cannot tell."""

import itertools
import logging
from random import Random

import pytest

from concur import honu
from concur.crdts import Counter
from concur.node import SECOND
from concur.protocols.honu.history import DISCARDED_S
from tests.lifecycle.files import read_image, write_image
from tests.lifecycle.honu.cluster import Cluster
from tests.lifecycle.honu.schedule import Schedule
from tests.lifecycle.honu.simulation import Simulation


class Fork:
    """Three sites. One history of `a` reaches only `b`, and then the other only `c`."""

    def __init__(self, system, root):
        self.system = system
        self.cluster = Cluster(Schedule("sqlite", 3, 0, ()), system, root, lambda line: None)
        self.cluster._options |= {"interval_s": 0.125, "retention": "one"}
        self.cluster.observe = lambda *sites: None
        system.callback(self.cluster.kill_all)
        self.a, self.b, self.c = self.sites = [self.cluster.new_site() for _ in range(3)]
        for site in self.sites:
            self.cluster.choose_peers(site, Random(0))
            self.cluster.open(site)
        self.a.db.put("old", b"0")
        self.run(self.a, self.b, self.c)

    def run(self, *sites):
        """Let only `sites` run for a while."""
        for site in self.sites:
            if site not in sites:
                self.cluster.close(site)
        for site in sites:
            if not site.db:
                self.cluster.open(site)
        for site, other in itertools.permutations(sites, 2):
            site.db.wait_for_peers(other.address, timeout_s=30)

    def split(self, first, second):
        a, cluster = self.a, self.cluster
        self.run()
        files, tokens = read_image(a.directory), set(a.machine.tokens)
        for write, witness in ((first, self.b), (second, self.c)):
            write_image(a.directory, files)
            a.machine.tokens = set(tokens)
            cluster.open(a)
            write(a.db)
            self.run(a, witness)
            self.position = getattr(self, "position", a.db.status().position)
            self.run()

    def values(self, key):
        """Return the values that some site shows as current or as lost."""
        found = [each for site in self.sites if site.db for each in site.db.history(key)]
        return {each.value for each in found if each.lost or each.superseded_ns is None}


@pytest.fixture
def fork(tmp_path, caplog):
    with Simulation(0) as system:
        system.rolls_back = True
        logging.getLogger("concur").addHandler(caplog.handler)
        yield Fork(system, tmp_path)


@pytest.mark.parametrize("keys", [("x", "y"), ("old", "y"), ("x", "x"), ("old", "old")])
def test_sites_keep_and_report_the_writes_that_two_histories_cost(fork, caplog, keys):
    fork.split(lambda db: db.put(keys[0], b"1"), lambda db: db.put(keys[1], b"2"))
    fork.run(fork.b, fork.c)
    fork.system.sleep(2)
    assert dict(fork.b.db.iter()) == dict(fork.c.db.iter())
    for site in (fork.b, fork.c):
        site.db.maintain()
    assert b"1" in fork.values(keys[0])
    assert b"2" in fork.values(keys[1])
    assert any(f"'{key}'" in caplog.text for key in keys)


def test_a_discarded_write_can_be_put_again_and_expires(fork, monkeypatch):
    fork.split(lambda db: db.put("x", b"1"), lambda db: db.put("y", b"2"))
    fork.run(*fork.sites)
    fork.system.sleep(2)
    (lost,) = fork.b.db.history("x")
    fork.b.db.put("x", lost.value)
    fork.run(*fork.sites)
    assert [site.db.get("x") for site in fork.sites] == [b"1"] * 3
    later_ns = fork.system.wall_ns() + DISCARDED_S * SECOND
    monkeypatch.setattr(honu.maintenance, "time_ns", lambda: later_ns)
    fork.b.db.maintain()
    monkeypatch.undo()
    assert len(fork.b.db.history("x")) == 1


def test_the_writer_reports_a_rollback_that_leaves_no_trace_in_the_data(fork, caplog):
    def count(db, times):
        for _ in range(times):
            db.update_crdt("a/s/n", Counter(), Counter.add)

    fork.split(lambda db: count(db, 1), lambda db: count(db, 3))
    assert "rolled back" not in caplog.text
    fork.run(fork.a, fork.b)
    assert "rolled back" in caplog.text
    with pytest.raises(honu.FeedTruncated):
        fork.a.db.watch(after=fork.position)


def test_a_copy_that_becomes_a_member_is_no_sign_of_a_rollback(fork, caplog):
    cluster, copy = fork.cluster, fork.cluster.new_site()
    cluster.replace_disk(copy, cluster.take_image(fork.b, by_backup=True))
    copy.peers = (fork.a.address,)
    cluster.open(copy)
    fork.run(*fork.sites, copy)
    assert copy.db.replica != fork.b.db.replica
    assert "rolled back" not in caplog.text
