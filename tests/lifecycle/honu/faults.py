"""Safeguards of Honu, switched off by patching, to show that the campaign notices."""

from contextlib import contextmanager
from unittest.mock import patch

from msgspec.structs import replace

from concur.honu.peers import CatchUp
from concur.honu.replication.site import Site
from concur.protocols.honu import merge, reconcile
from concur.protocols.honu.records import Records
from tests.lifecycle.honu.simulation import Simulation

FAULTS = {}


def fault(function):
    FAULTS[function.__name__.replace("_", "-")] = manager = contextmanager(function)
    return manager  # pickle finds it by its name


@fault
def writer_continues():
    """A restored or copied store goes on as the writer that it was."""
    with patch.object(Simulation, "consume", lambda *arguments: True):
        yield


@fault
def merge_forgets():
    """A merge accepts a version that this site has seen replaced."""

    def never(vector, dot):
        return False

    with patch.object(merge, "covers", never), patch.object(reconcile, "covers", never):
        yield


@fault
def partial_site_vouches():
    """A site trusts a peer that holds one prefix to have passed on the writes to all."""
    learn = Records.learn

    def trusting(records, peer, state):
        learn(records, replace(peer, scope=(b"",)), state)

    with patch.object(Records, "learn", trusting):
        yield


@fault
def batch_splits():
    """An atomic batch replicates key by key."""
    with patch.object(Records, "write_atomic", Records.write_batch):
        yield


@fault
def strangers_join():
    """A site replicates with whatever answers at a member's address."""
    with patch.object(Site, "is_foreign", lambda *arguments: False):
        yield


@fault
def old_answer_confirms():
    """`wait_for_peers` trusts what a peer said before the call."""
    begin = CatchUp.__init__

    def trusting(waiting, *arguments):
        begin(waiting, *arguments)
        waiting._greetings = -1

    with patch.object(CatchUp, "__init__", trusting):
        yield
