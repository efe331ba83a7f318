"""Full disks. The free space is simulated, and so are failures of the log and of commits."""

import errno
import logging
import os
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from concur import honu
from concur.honu import folding, space
from concur.honu.engines.base import failure
from concur.honu.engines.built_in import BuiltIn
from tests.lifecycle.honu.actions import _delete, _edit, _keys, _put, at_a_running_site
from tests.lifecycle.honu.oracle import TEXTS
from tests.lifecycle.oracle import Violation


@contextmanager
def _filled(cluster, rng, site, free_bytes, failure_rate):
    """Report `free_bytes` at `site`, and let some of its appends and commits run out of space."""
    pwrite, commit = os.pwrite, BuiltIn.commit
    full = errno.ENOSPC, os.strerror(errno.ENOSPC)

    def is_here():
        return cluster.system.machine is site.machine

    def writing(descriptor, data, offset):
        if offset and is_here() and rng.random() < failure_rate:
            cluster.counts["full disks: appends cut short"] += 1
            pwrite(descriptor, data[: rng.randrange(16)], offset)
            raise OSError(*full)
        return pwrite(descriptor, data, offset)

    def committing(engine):
        if is_here() and rng.random() < failure_rate:
            cluster.counts["full disks: commits failed"] += 1
            raise failure(engine.directory, OSError(*full))
        commit(engine)

    def is_unexpected(record):
        return not (is_here() and space.is_full(logging.Formatter().format(record)))

    with ExitStack() as stack:
        for change in (
            (space, "free_bytes", lambda folder: free_bytes if is_here() else 1 << 40),
            (os, "pwrite", writing),
            (BuiltIn, "commit", committing),
            (folding, "PART_BYTES_MIN", 1),
            (folding, "CHANGES_MIN", 8),
            (logging.getLogger("concur").handlers[0], "filters", [is_unexpected]),
        ):
            stack.enter_context(patch.object(*change))
        for process in site.processes:
            if process.store:
                process.store._measure_at = 0
        yield


@at_a_running_site
def fill_disk(cluster, rng, site):
    """Work on a full disk, and perhaps die there. A refused write must leave no trace."""
    if site.disk.flips:
        return False
    calls = {
        "put": lambda: _put(cluster, rng, site, rng.choice((0, 1_500))),
        "edit": lambda: _edit(cluster, rng, site, _keys(site, TEXTS)[0]),
        "delete": lambda: _delete(cluster, rng, site),
        "maintain": lambda: site.db.maintain(),
        "fold": lambda: cluster.fold(site),
    }
    for name in rng.choices(("put", "edit", "delete"), k=rng.randint(0, 6)):
        calls[name]()
    failure_rate = rng.choice((0, 0.1, 0.3))
    with _filled(cluster, rng, site, rng.choice((0, 4_000, 30_000, 300_000)), failure_rate):
        for name in rng.choices(sorted(calls), k=rng.randint(2, 10)):
            try:
                calls[name]()
                cluster.counts[f"full disks: {name} succeeded"] += 1
            except honu.StorageError as error:
                if not space.is_full(error) or (name == "delete" and not failure_rate):
                    raise Violation("full disk", f"{name} at {site}: {error}") from error
                cluster.counts[f"full disks: {name} refused"] += 1
            if rng.random() < 0.3 and (peers := [s for s in cluster.running if s is not site]):
                _put(cluster, rng, rng.choice(peers))
                cluster.wait(0.5)
    if rng.random() < 0.5:
        cluster.observe(site)
        cluster.kill(site)
        cluster.open(site)
    cluster.audit(site)
    _put(cluster, rng, site)
    return True
