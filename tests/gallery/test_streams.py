"""The wave's bounds, and the counter's handling of replays."""

import asyncio
import random
import runpy
from functools import partial
from itertools import accumulate
from types import SimpleNamespace

import pytest

import concur
from concur.faults import ClientCrash, Schedule
from tests.gallery.helpers import SOURCES, run
from tests.tidy.repository import ROOT

example = SimpleNamespace(**runpy.run_path(str(ROOT / "examples/gallery/streams.py")))


@pytest.mark.parametrize("densities", [(1, 1, 1), (0.5, 0, 0), (0.01, 0.9, 0.01), (0, 0.1, 1)])
def test_the_wave_is_accurate_and_small_at_any_density(densities):
    rng, wave, window = random.Random(0), example.Wave(), example.WAVE_POSTS
    bits = [rng.random() < density for density in densities for _ in range(window + 100)]
    ranks = [0, *accumulate(bits)]
    for end, bit in enumerate(bits, 1):
        ones = ranks[end] - ranks[max(0, end - window)]
        assert abs(wave.add(bit) - ones) <= example.EPSILON * ones
    assert sum(map(len, wave.levels)) <= 8 * 11


def beside_a_counter(script, faults="none"):
    async def drive(node):
        await asyncio.sleep(1)
        await script(node)
        await node.kill(0)
        return {tag: row[1] for tag, row in await node.dict("count").items()}

    program = concur.Program(partial(example.counter, "count"), drive)
    return concur.Simulation("raft").run(program, faults=faults).results_[1]


def test_a_replay_replaces_all_that_the_failed_attempt_wrote():
    async def script(node):
        for attempt, (txid, tags) in enumerate([(1, "ab"), (2, "abc"), (2, "aa")]):
            tuples = ("begin", None), ("tags", [(0, tag) for tag in tags]), ("commit", (txid, 0))
            await example.run_tree(node, str(attempt), [("count", *one) for one in tuples], 1)

    assert beside_a_counter(script) == {"a": {0: 3}, "b": {0: 1}, "c": {}}


def test_a_counter_does_not_commit_an_attempt_that_it_lost_in_a_crash():
    async def script(node):
        await example.run_tree(
            node, "x", [("count", "begin", None), ("count", "tags", [(0, "a")])], 1
        )
        await asyncio.sleep(2)
        with pytest.raises(TimeoutError):
            await example.run_tree(node, "x", [("count", "commit", (1, 0))], 1)

    assert beside_a_counter(script, Schedule((ClientCrash("c1", at_s=2, for_s=0.1),), 3)) == {}


@pytest.mark.long
def test_a_bolt_that_is_slower_than_the_timeout_only_delays_the_stream(tmp_path):
    work = "sleep(WORK_S)\n        children"
    assert work in SOURCES["streams"]
    source = SOURCES["streams"].replace(work, work.replace("WORK_S", "TIMEOUT_S + 0.1"))
    assert run(tmp_path, "streams", source=source).returncode == 0
