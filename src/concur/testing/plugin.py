"""A pytest plugin with the `simulate` fixture and golden transcripts.

Enable it in the top-level `conftest.py` of your tests:

    pytest_plugins = ["concur.testing.plugin"]

It collects every `.txt` file in a folder named `transcripts` as a test.
`pytest --rewrite-transcripts` updates the files instead of comparing with them. Review the diff.
"""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from concur.errors import BadInput
from concur.stepping.transcripts import FOLDER, run_transcript

if TYPE_CHECKING:
    from concur.simulate.simulation import Simulation


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("concur").addoption(
        "--rewrite-transcripts",
        action="store_true",
        help="update golden transcripts instead of comparing with them",
    )
    parser.getgroup("concur").addoption(
        "--concur-seed", type=int, default=0, help="the default seed of the simulate fixture"
    )


@pytest.fixture
def simulate(request: pytest.FixtureRequest) -> "Callable[..., Simulation]":
    """Return a function that runs async programs in the simulator, and returns the `Simulation`.

    It takes the arguments of `concur.Program`; `faults` and `seconds`, as `Simulation.run` does;
    and those of `Simulation`, with `protocol="raft"`. The test fails if a program raises or does
    not end, a property is violated, or the history is not shown to be linearizable.
    """
    from concur.embedded.simulated import Program
    from concur.simulate.simulation import SECONDS, Simulation

    def run(
        *programs: Any,
        instances: int = 1,
        objects: Mapping[str, type] | None = None,
        timeout_s: float = 120.0,
        faults: Any = "none",
        seconds: float = SECONDS,
        **options: Any,
    ) -> Simulation:
        program = Program(*programs, instances=instances, objects=objects, timeout_s=timeout_s)
        defaults: dict[str, Any] = {
            "protocol": "raft",
            "seed": request.config.getoption("--concur-seed"),
        }
        simulation = Simulation(**defaults | options).run(program, faults=faults, seconds=seconds)
        for violation in simulation.violations_:
            pytest.fail(f"{simulation!r}: {violation.property}: {violation.reason}")
        if simulation.verdict_.valid is not True and simulation.history_:  # it may call nothing
            pytest.fail(f"{simulation!r}: {simulation.verdict_}")
        return simulation

    return run


def pytest_collect_file(parent: pytest.Collector, file_path: Path) -> "TranscriptFile | None":
    if file_path.suffix != ".txt" or file_path.parent.name != FOLDER:
        return None
    found: TranscriptFile = TranscriptFile.from_parent(parent, path=file_path)
    return found


class TranscriptFile(pytest.File):
    def collect(self) -> Iterator["TranscriptItem"]:
        yield TranscriptItem.from_parent(self, name=self.path.stem)


class TranscriptItem(pytest.Item):
    """The test that replays one transcript, named after its file."""

    def runtest(self) -> None:
        run_transcript(self.path, rewrite=bool(self.config.getoption("--rewrite-transcripts")))

    def repr_failure(
        self, excinfo: pytest.ExceptionInfo[BaseException], style: object = None
    ) -> str:
        if isinstance(excinfo.value, AssertionError | BadInput):
            return str(excinfo.value)
        return str(super().repr_failure(excinfo))

    def reportinfo(self) -> tuple[Path, int, str]:
        return self.path, 0, self.name
