"""Run Lua scripts in a child process (`lua_worker.py`), one at a time.

An instruction hook cannot interrupt a C function, and `string.find` can backtrack for years. In a
process of its own such a script costs the node nothing, and every limit is enforced by ending that
process, which no `pcall` or coroutine can catch. The next script starts a new one.
"""

import asyncio
import signal
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from msgspec import msgpack

from concur._internal.extras import install_extra
from concur.serve.redis.limits import Limits
from concur.serve.redis.transactions import Script

WORKER = Path(__file__).with_name("lua_worker.py")

STUCK_S = 30.0
"""Wall-clock time, beyond the limit on CPU time, after which a script is stopped."""

RENEWED_S_MAX = 900.0
"""Wall-clock time after which a script's limits no longer start again."""


class ScriptAborted(Exception):
    """A script was stopped before its end. The message says why."""


class Interpreter:
    """The child process, which starts with the first script."""

    def __init__(self, limits: Limits) -> None:
        self.running = False
        self.killed = False  # whether SCRIPT KILL stopped the latest script
        self._limits = limits
        self._process: subprocess.Popen[bytes] | None = None
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def run(
        self, script: Script, code: bytes, protocol: int,
        command: Callable[[list[bytes]], Awaitable[tuple[bytes, bool]]],
    ) -> tuple[bool, bytes]:  # fmt: skip
        """Run `code`, and return whether it compiled and the reply for the client.

        `command` answers each `redis.call`, and says whether the limits on instructions and time
        start again. An exception that it raises stops the script.
        Raises ScriptAborted if the script exceeds a limit or cannot be run.
        """
        message: Any = (script.sha, code, script.load, script.keys, script.arguments, protocol)
        self.running, self.killed, finished = True, False, False
        clock = asyncio.get_running_loop().time
        until_s = clock() + RENEWED_S_MAX
        wall_s = self._limits.script_cpu_s + STUCK_S
        try:
            async with asyncio.timeout(wall_s) as timeout:
                reader, writer = await self._connect()
                while True:
                    data = msgpack.encode(message)
                    writer.write(len(data).to_bytes(4) + data)
                    size = int.from_bytes(await reader.readexactly(4))
                    kind, value = msgpack.decode(await reader.readexactly(size))
                    if kind == "aborted":
                        raise ScriptAborted(value)
                    if kind != "call":
                        finished = True
                        return kind == "done", value
                    reply, renews = await command(value)
                    renews = renews and clock() < until_s and not timeout.expired()
                    if renews:
                        timeout.reschedule(clock() + wall_s)
                    message = reply, renews
        except TimeoutError:
            raise ScriptAborted(
                f"the interpreter did not respond or finish in {wall_s:g} s"
            ) from None
        except (asyncio.IncompleteReadError, ConnectionError):
            raise ScriptAborted(self._why_ended(self.stop())) from None
        except OSError as exc:
            raise ScriptAborted(f"the interpreter cannot start: {exc}") from None
        finally:
            self.running = False
            if self.killed or not finished:  # the kill may have come just after the last message
                self.stop()

    def kill(self) -> None:
        """Stop the running script, for SCRIPT KILL."""
        if self._process is not None:
            self.killed = True
            self._process.kill()

    def stop(self) -> int | None:
        """End the process, if there is one, and return its exit status."""
        process, streams, self._process, self._streams = self._process, self._streams, None, None
        if streams is not None:
            streams[1].transport.abort()
        if process is None:
            return None
        process.kill()
        return process.wait()

    def _why_ended(self, status: int | None) -> str:
        if status == -signal.SIGPROF:
            return f"it used more than {self._limits.script_cpu_s:g} s of CPU time"
        return "killed by SCRIPT KILL" if self.killed else f"the interpreter exited ({status})"

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if self._streams is not None and not self._streams[0].at_eof():
            return self._streams
        self.stop()
        if find_spec("lupa") is None:
            raise ScriptAborted(f"scripts need lupa; on the server, run: {install_extra('serve')}")
        limits = self._limits
        bounds = limits.script_instructions_max, limits.script_bytes_max, limits.script_cpu_s
        ours, theirs = socket.socketpair()
        with theirs:
            # Run it by its path: importing the package would make each start ten times slower.
            self._process = subprocess.Popen(
                [sys.executable, "-P", str(WORKER), *map(str, bounds)],
                stdin=theirs.fileno(), stdout=theirs.fileno(), start_new_session=True,
            )  # fmt: skip
        self._streams = await asyncio.open_connection(sock=ours)
        return self._streams
