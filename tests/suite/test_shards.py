"""Shards divide the tests among them."""

import argparse

import pytest

from tests.suite.shards import parse

TESTS = """
import pytest
pytestmark = pytest.mark.parametrize("number", range(10))

def test_alone(number): pass
@pytest.mark.xdist_group("processes")
def test_serial(number): pass
@pytest.mark.xdist_group("shared")
def test_shared(number): pass
"""


def test_each_test_is_in_one_shard_with_or_without_workers(project):
    project.write("tests/test_a.py", TESTS)
    one, two = project.run("--shard=1/2"), project.run("--shard=2/2", "-n1", "--dist=loadgroup")
    assert len(one + two) == len({*one, *two}) == 30
    first, second = ({name.partition("[")[0] for name in names} for names in (one, two))
    assert first & second == {"alone", "serial"}


@pytest.mark.parametrize("text", ["0/2", "3/2", "1/0", "1", "a/b"])
def test_a_shard_that_does_not_exist_is_refused(text):
    with pytest.raises(argparse.ArgumentTypeError, match="expected I/N"):
        parse(text)
