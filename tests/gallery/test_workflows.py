"""Replay: what a history makes a workflow do next."""

import asyncio
import runpy
from types import SimpleNamespace

import pytest

import concur
from tests.gallery.helpers import run
from tests.tidy.repository import ROOT

example = SimpleNamespace(**runpy.run_path(str(ROOT / "examples/gallery/workflows.py")))


@pytest.mark.long
def test_the_claim_holds_on_real_processes(tmp_path):
    done = run(tmp_path, "workflows", "--real")
    warnings = [line for line in done.stderr.splitlines() if "is not ready yet" not in line]
    assert (done.returncode, warnings) == (0, []), done.stdout  # it warns if no replica crashed


Event = example.Event
HISTORY = [
    Event("started", "book"),
    Event("decision", 0.0, commands=[("reserve", "book"), ("quote", "book")]),
    Event("result", "q", 1),
    Event("decision", 0.1),
    Event("signal", "early"),
    Event("result", "r", 0),
    Event("decision", 0.2, commands=[("timer", 0.5)]),
    Event("result", None, 2),
    Event("decision", 0.7, commands=[("charge", "q")]),
    Event("result", "c", 3),
    Event("decision", 0.8, commands=[("complete", ["r", "q", "c", "early"])]),
]


def test_each_prefix_leads_to_the_next_decision_and_repeats_no_command():
    for length, event in enumerate(HISTORY):
        if event.kind == "decision":
            assert example.replay(example.order, HISTORY[:length]) == event.commands
            assert example.replay(example.order, HISTORY[: length + 1]) == []


def test_code_that_ends_early_is_detected():
    async def shorter(flow, item):
        flow.activity("reserve", item)
        return await flow.activity("quote", item)

    with pytest.raises(example.Nondeterminism, match="complete"):
        example.replay(shorter, HISTORY)


def test_a_workflow_cannot_await_the_event_loop():
    async def impatient(flow, item):
        await asyncio.sleep(0)

    with pytest.raises(example.Nondeterminism, match="may await only"):
        example.replay(impatient, HISTORY[:1])


def test_a_timer_that_is_resumed_keeps_its_deadline():
    async def resumed(node):
        await asyncio.sleep(3)
        started = node.time()
        await example.perform(node, "order", ("timer", 5), started - 3)
        return node.time() - started

    simulation = concur.Simulation("raft").run(concur.Program(resumed))
    assert simulation.results_ == [pytest.approx(2, abs=0.01)]
