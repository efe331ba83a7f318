"""Fixtures for all tests of embedded nodes."""

import subprocess

import pytest

from concur.embedded import process
from concur.serve.lifecycle import newcomer
from tests.scale import LONG


class QuickChildren:
    """The `subprocess` module, except that `Popen` starts `quick_child` as the replica."""

    def __getattr__(self, name):
        return getattr(subprocess, name)

    def Popen(self, command, **options):  # noqa: N802
        command[command.index("concur.embedded.child")] = "tests.embedded.quick_child"
        return subprocess.Popen(command, **options)


@pytest.fixture(autouse=True, scope="module")
def quick_founding():
    """In the short suite, found clusters at once. Programs in other processes still listen."""
    with pytest.MonkeyPatch.context() as patch:
        if not LONG:
            patch.setattr(newcomer, "LISTEN_S", 0.0)
            patch.setattr(process, "subprocess", QuickChildren())
        yield
