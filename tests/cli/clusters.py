"""Run `concur up` as a process, and talk to its nodes."""

import contextlib
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.processes import CONCUR, hear_ctrl_c

GENEROUS_S = 60


class Up:
    """A running `concur up`, and one Redis connection to it."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self.process = process
        assert process.stdout is not None
        line = process.stdout.readline()
        assert re.match("ready rediss?://127.0.0.1:", line), (line, process.communicate()[1])
        self.tls = "rediss" in line
        self.port = int(line.rpartition(":")[2])

    def ask(self, *words: str, port: int = 0) -> bytes:
        """The reply to a command, as it came; retried while the cluster finds a leader."""
        request = f"*{len(words)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words)
        with socket.create_connection(("127.0.0.1", port or self.port), GENEROUS_S) as connection:
            connection.sendall(request.encode())
            return connection.recv(4096)

    def wait_for_line(self, words: str) -> str:
        """The next line on stderr with these words."""
        assert self.process.stderr is not None
        return next(line for line in self.process.stderr if words in line)

    def stop(self, number: int = signal.SIGINT) -> tuple[int, str]:
        """Send a signal, and return the exit status and stderr."""
        self.process.send_signal(number)
        _, errors = self.process.communicate(timeout=GENEROUS_S)
        return self.process.returncode, errors


@contextmanager
def up(*words: str) -> Iterator[Up]:
    process = subprocess.Popen(
        [*CONCUR, "up", *words], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        preexec_fn=hear_ctrl_c,
    )  # fmt: skip
    try:
        yield Up(process)
    finally:
        if process.poll() is None:
            process.terminate()
            process.communicate(timeout=GENEROUS_S)


def pids(directory: Path) -> list[int]:
    """The processes of the nodes in `directory`."""
    found = []
    for entry in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            words = entry.read_bytes().split(b"\0")
            if b"serve" in words and any(w.startswith(bytes(directory)) for w in words):
                found.append(int(entry.parent.name))
    return found


def command(pid: int) -> bytes:
    return Path(f"/proc/{pid}/cmdline").read_bytes()
