"""What was translated to C does what its source does, and is used only while that is its source."""

import copy
import os
import pickle
import runpy
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from concur import BadInput, MultiPaxos, Simulation, all_protocols, compiled
from concur.simulate.costs import Costs, Cpu, Disk
from concur.simulate.event_queue import EventQueue
from tests.cli.helpers import concur

needs_translations = pytest.mark.skipif(not compiled.IN_USE, reason="nothing is compiled here")
PureEventQueue = runpy.run_path(str(compiled.source_of("concur.simulate.event_queue")))[
    "EventQueue"
]


def python(*arguments: str, **environment: str) -> str:
    command = [sys.executable, *arguments]
    return subprocess.check_output(command, env=os.environ | environment, text=True)


def test_where_there_is_a_compiler_the_core_is_compiled() -> None:
    """Installing goes on if it fails, so nothing else would tell."""
    compiler = os.environ.get("CC", sysconfig.get_config_var("CC")).split()[0]
    headers = Path(sysconfig.get_path("include"), "Python.h")
    if not shutil.which(compiler) or not headers.exists() or os.environ.get("CONCUR_PURE") == "1":
        pytest.skip("no compiler, no Python.h, or CONCUR_PURE=1")
    assert compiled.IN_USE, "stale or refused: `pip install -v -e .` translates, or says why not"


@needs_translations
@pytest.mark.parametrize("name", [kind.name for kind in all_protocols()])
def test_compiled_and_pure_write_the_same_trace(name: str, tmp_path: Path) -> None:
    run = ("simulate", name, "--seed", "3", "--seconds", "4", "--faults", "all")
    run += ("--workload", "mixed:think_s=0.05", "--trace")
    one, other = tmp_path / "compiled.jsonl", tmp_path / "pure.jsonl"
    assert concur(*run, str(one)).exit_code == 0
    python("-m", "concur", *run, str(other), CONCUR_PURE="1")
    assert one.read_bytes() == other.read_bytes()


@needs_translations
def test_after_an_edit_or_on_request_the_sources_run(tmp_path: Path) -> None:
    shutil.copytree(compiled.HERE.parent, tmp_path / "concur")
    which = "-c", "import concur.node; print(concur.node.__file__, end='')"
    assert python(*which, PYTHONPATH=str(tmp_path)).endswith(".so")
    assert python(*which, PYTHONPATH=str(tmp_path), CONCUR_PURE="1").endswith(".py")
    with (tmp_path / "concur" / "values.py").open("a") as edited:
        edited.write("\n")
    assert python(*which, PYTHONPATH=str(tmp_path)).endswith(".py")


@needs_translations
@pytest.mark.parametrize("module", compiled.MODULES)
def test_any_module_may_be_imported_first(module: str) -> None:
    python("-c", f"import {module}")


@pytest.mark.parametrize("kind", [EventQueue, PureEventQueue], ids=["in use", "pure"])
@given(delays=st.lists(st.none() | st.integers(0, 3) | st.integers(0, 300_000), max_size=200))
def test_an_agenda_hands_out_by_time_and_then_by_order(kind: Any, delays: list[int | None]) -> None:
    agenda, waiting = kind(), []
    for number, delay in enumerate([*delays, *[None] * len(delays)]):
        if delay is not None:
            waiting.append((agenda.time + delay, number * 37 % 211, object(), number))
            agenda.add(*waiting[-1])
        elif waiting:
            waiting.sort()
            time, _, action, argument = waiting.pop(0)
            assert (agenda.take(), agenda.time, agenda.argument) == (action, time, argument)
    with pytest.raises(IndexError):
        agenda.take()


def test_histories_samples_and_nodes_are_pickled_and_copied() -> None:
    run = Simulation(MultiPaxos(), clients=2).run(seconds=0.01)
    node = run.world_.places["r1"].node.clone()
    for twin in (copy.deepcopy, lambda one: pickle.loads(pickle.dumps(one))):
        assert twin(run.history_).operations() == run.history_.operations() != []
        assert twin(run.samples_).metrics() == run.metrics_
        assert twin(node).snapshot() == node.snapshot()


@pytest.mark.parametrize("odd", [0.5, float("inf"), 10**19, -1])
def test_costs_that_fit_no_c_integer_are_refused(odd: Any) -> None:
    for kind, name in ((Cpu, "byte_ps"), (Disk, "sync_ns"), (Costs, "inbox_max")):
        with pytest.raises(BadInput, match=f"{name}: .* expected a whole number"):
            kind(**{name: odd})
