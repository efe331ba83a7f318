"""A pytest plugin that collects every `.txt` file in a folder named `transcripts` as a test.

Enable it in the top-level `conftest.py` of your tests:

    pytest_plugins = ["concur.testing.plugin"]

`pytest --rewrite-transcripts` updates the files instead of comparing with them. Review the diff.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from concur.errors import BadInput
from concur.manual.transcripts import FOLDER, run_transcript


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("concur").addoption(
        "--rewrite-transcripts",
        action="store_true",
        help="update golden transcripts instead of comparing with them",
    )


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
