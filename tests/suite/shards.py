"""A pytest plugin: `--shard 2/4` runs the second of four disjoint parts of the tests.

A test's shard depends only on its ID, so machines need not agree on anything else.
"""

import argparse
import hashlib
import re

from tests.suite.selection import group_of, id_of, keep


def pytest_addoption(parser):
    parser.addoption("--shard", type=parse, metavar="I/N", help="run only part I of N, from 1")


def parse(text):
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"expected I/N with I from 1 to N, got {text!r}")
    return int(match[1]), int(match[2])


def pytest_collection_modifyitems(config, items):
    if config.option.shard:
        index, count = config.option.shard
        keep(config, items, lambda item: _hash(item) % count == index - 1)


def _hash(item):
    # The tests of a group share costly results, except these, which only must not run at once.
    group = group_of(item)
    key = id_of(item) if group in ("", "processes") else group
    return int.from_bytes(hashlib.sha256(key.encode()).digest())
