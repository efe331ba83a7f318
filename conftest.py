"""Switches on golden transcripts for all tests, and pytest's own tools for testing a plugin."""

import pytest

pytest_plugins = ["concur.testing.plugin", "pytester"]


@pytest.hookimpl(tryfirst=True)  # before xdist reads the groups
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Tests that run clusters of processes come last, one after the other: they need the machine
    for themselves, and their group is one worker's. So are the checks of one protocol, which share
    their walks."""
    for item in items:
        if item.path.name == "test_every_protocol.py":
            item.add_marker(pytest.mark.xdist_group(item.callspec.params["protocol"].name))
    items.sort(key=lambda item: any(mark.args == ("processes",) for mark in _groups(item)))


def _groups(item: pytest.Item) -> list[pytest.Mark]:
    return list(item.iter_markers("xdist_group"))
