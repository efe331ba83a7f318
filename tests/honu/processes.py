"""Start processes that share a database."""

import subprocess
from contextlib import contextmanager

from tests.honu.helpers import command


@contextmanager
def started(script, *arguments):
    """Yield a process once it has printed a line."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command(script, *arguments), **pipes) as process:
        try:
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()
