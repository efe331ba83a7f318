"""Fixtures for all tests of the real cluster."""

import os

import pytest

from concur.serve.lifecycle import newcomer
from tests.scale import LONG


@pytest.fixture(autouse=True)
def fast_syncs(monkeypatch):
    """Skip waiting for the disk in the short suite: only a power failure could tell the difference.

    Tests of power failures use a simulated disk, and node processes still sync.
    """
    if not LONG:
        for name in ("fsync", "fdatasync"):
            monkeypatch.setattr(os, name, os.fstat, raising=False)


@pytest.fixture(autouse=True)
def quick_founding(monkeypatch):
    """Found clusters without first listening for the nodes of an earlier one."""
    monkeypatch.setattr(newcomer, "LISTEN_S", 0.0)
