"""The allocation and the rounds, beyond the worked example."""

import runpy
from collections import Counter
from types import SimpleNamespace

import pytest

from tests.gallery.helpers import run
from tests.tidy.repository import ROOT

example = SimpleNamespace(**runpy.run_path(str(ROOT / "examples/gallery/scheduler.py")))


@pytest.mark.long
def test_the_claim_holds_on_real_processes(tmp_path):
    done = run(tmp_path, "scheduler", "--real")
    warnings = [line for line in done.stderr.splitlines() if "is not ready yet" not in line]
    assert (done.returncode, warnings) == (0, []), done.stdout  # it warns if no replica crashed


def test_rounds_realise_the_allocation_with_several_workers_of_a_kind():
    workers = {"a": "V100", "b": "K80", "c": "K80"}
    jobs = example.THROUGHPUTS | {"job-3": {"V100": 9.0, "K80": 8.0}}
    target, received = example.allocate(jobs, Counter(workers.values())), Counter()
    assert sum(target.values()) == pytest.approx(len(workers))
    for _ in range(1000):
        plan = example.plan_round(target, received, workers)
        assert len(set(plan.values())) == len(plan)
        received.update((job, workers[name]) for name, job in plan.items())
    assert {cell: received[cell] / 1000 for cell in target} == pytest.approx(target, abs=0.02)
