"""A `Program` behaves alike in the simulator and on real processes."""

import asyncio
import logging
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack

import pytest

import concur
from concur.embedded import ProgramStuck


@concur.replicated
class Tally:
    count: int = 0

    @concur.command
    def add(self):
        self.count += 1
        return self.count


def simulated(program):
    return concur.Simulation("raft").run(program).results_


def real(program):
    try:
        return program.run_real(replicas=1)
    finally:
        assert multiprocessing.active_children() == []


both = pytest.mark.parametrize("run", [simulated, pytest.param(real, marks=pytest.mark.long)])


def places_at_the_limit(run, *programs):
    """Return the lines of `ProgramStuck`, under a limit that leaves the instances time to start."""
    for timeout_s in (4, 16, 64):
        with pytest.raises(ProgramStuck) as caught:
            run(concur.Program(*programs, timeout_s=timeout_s))
        if "is starting" not in str(caught.value):
            break
    return [line.strip() for line in str(caught.value).splitlines()[1:]]


def first_line(function):
    return f"{__file__}:{function.__code__.co_firstlineno + 1} in {function.__name__}"


async def dies_twice(node):
    if (starts := await node.counter("starts").add()) < 3:
        await node.kill(restart=True)
        await node.counter("starts").add(100)
    return node.instance, starts


async def dies_for_good(node):
    await node.kill()
    return "survived"


async def loses_its_lock(node):
    with pytest.raises(concur.LeaseLost):  # noqa: PT012
        async with node.lock("lock", ttl_s=1):
            await node.pause(2)
            await asyncio.Event().wait()
    return "lost"


async def tallies(node):
    return await node["tally"].add()


async def waits(node):
    await asyncio.Event().wait()


async def kills_a_stranger(node):
    await node.kill(2)


class ApiError(Exception):
    def __init__(self, status, body):
        super().__init__(f"{status} {body}")


async def raises_its_own(node):
    raise ApiError(503, "busy")


async def exits(node):
    os._exit(3)


@both
def test_instances_are_killed_restarted_and_paused(run):
    program = concur.Program(dies_for_good, dies_twice, loses_its_lock)
    assert run(program) == [None, (1, 3), "lost"]


@both
def test_instances_share_replicated_objects(run):
    assert sorted(run(concur.Program(tallies, instances=2, objects={"tally": Tally}))) == [1, 2]


@both
def test_the_first_exception_ends_the_run(run):
    with pytest.raises(concur.BadInput, match="instance") as caught:
        run(concur.Program(waits, kills_a_stranger))
    assert any("Raised by instance 1" in note for note in caught.value.__notes__)


@both
def test_the_time_limit_ends_the_run(run):
    assert places_at_the_limit(run, waits) == [f"instance 0 waits at {first_line(waits)}"]


@pytest.mark.long
def test_a_process_that_dies_unasked_is_an_error():
    with pytest.raises(concur.ConcurError, match="instance 0 exited with status 3"):
        real(concur.Program(exits))


@pytest.mark.parametrize(
    ("main", "options", "message"),
    [
        (lambda node: waits(node), {}, "top level of a module"),
        (waits, {"replicas": 0}, "replicas"),
        (waits, {"crash_leader_at_s": -1}, "crash_leader_at_s"),
        (waits, {"protocol": "dynamo"}, "dynamo"),
    ],
)
def test_bad_arguments_are_refused_before_anything_starts(main, options, message):
    with pytest.raises(concur.BadInput, match=message):
        concur.Program(main).run_real(**options)


@pytest.mark.long
def test_an_exception_that_does_not_unpickle_is_still_reported():
    with pytest.raises(concur.ConcurError, match="503 busy"):
        real(concur.Program(raises_its_own))


@pytest.mark.long
def test_a_crash_that_comes_too_late_draws_a_warning():
    with pytest.warns(concur.errors.InputWarning, match="no replica was killed"):
        concur.Program(dies_for_good).run_real(replicas=1, crash_leader_at_s=100)


async def blocks(node):
    threading.Event().wait()


async def is_paused_while_it_returns(node):
    def send_half(channel, data):
        channel.send(data[:50_000])
        os.kill(os.getpid(), signal.SIGSTOP)

    socket.socket.sendall = send_half
    return bytes(10_000_000)


async def pauses_for_good(node):
    await node.pause(1000)


@pytest.mark.long
def test_the_time_limit_holds_whatever_the_instances_do():
    assert places_at_the_limit(real, blocks, is_paused_while_it_returns, pauses_for_good) == [
        f"instance 0 is busy at {first_line(blocks)}",
        "instance 1 does not answer",
        "instance 2 is paused",
    ]


async def is_paused_twice(node):
    if node.instance == 0:
        started = node.time()
        await node.pause(3)
        return node.time() - started
    await asyncio.sleep(1)
    await node.pause(0.1, 0)


@both
def test_a_short_pause_does_not_end_a_longer_one(run):
    assert run(concur.Program(is_paused_twice, instances=2))[0] >= 2.99


async def outlives_the_replica(node):
    await asyncio.sleep(1)
    return await node.counter("n").add()


@pytest.mark.long
def test_a_requested_crash_is_no_warning(caplog):
    caplog.set_level(logging.INFO, "concur.embed")
    assert concur.Program(outlives_the_replica).run_real(replicas=1, crash_leader_at_s=0) == [1]
    assert [r.levelname for r in caplog.records if "signal 9" in r.getMessage()] == ["INFO"]


SCRIPT = """
import asyncio, functools, os, concur

async def program(data, node):
    if node.instance == 1:
        await node.pause(1000, 0)
        print("paused", flush=True)
    await asyncio.Event().wait()

def main():
    concur.Program(functools.partial(program, bytes(5_000_000)), instances=2).run_real(replicas=1)

"""


@pytest.fixture
def script(tmp_path):
    """Start `SCRIPT` with the given ending. Its temporary files go to `tmp_path / "tmp"`."""

    def start(ending):
        (tmp_path / "tmp").mkdir()
        (tmp_path / "script.py").write_text(SCRIPT + ending)
        process = subprocess.Popen(
            [sys.executable, tmp_path / "script.py"],
            env=os.environ | {"TMPDIR": str(tmp_path / "tmp")},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start


@pytest.mark.long
def test_large_arguments_do_not_hide_a_death_at_the_start(script):
    _, errors = script("main() if __name__ == '__main__' else os._exit(3)").communicate(timeout=60)
    assert errors.endswith("exited with status 3\n")


@pytest.mark.long
def test_a_missing_main_guard_is_named_once(script):
    _, errors = script("main()").communicate(timeout=60)
    assert errors.endswith('put that call under `if __name__ == "__main__":`\n')
    assert errors.count("Traceback") == 1
    assert "asyncio" not in errors


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_nothing_outlives_a_killed_supervisor(script, tmp_path, number):
    process = script("if __name__ == '__main__': main()")
    assert process.stdout.readline() == "paused\n"
    assert list((tmp_path / "tmp").iterdir())
    process.send_signal(number)
    printed, errors = process.communicate(timeout=60)  # each instance holds these pipes open
    unexpected = [line for line in errors.splitlines() if "is not ready yet" not in line]
    assert (printed, unexpected) == ("", [])
    deadline = time.monotonic() + 60
    while list((tmp_path / "tmp").iterdir()):
        assert time.monotonic() < deadline
        time.sleep(0.05)


async def dies_before_its_child(node):
    if await node.counter("lives").add() == 1:
        if not os.fork():  # it holds the instance's sockets until the run ends
            time.sleep(300)
            os._exit(0)
        await node.kill(restart=True)
    return "restarted"


@pytest.mark.long
def test_an_instance_restarts_although_its_child_lives_on():
    assert real(concur.Program(dies_before_its_child)) == ["restarted"]


@pytest.mark.long
def test_a_missing_guard_in_an_imported_module_is_named_too(tmp_path):
    (tmp_path / "demo.py").write_text(
        "import concur\nasync def run(node): pass\nconcur.Program(run).run_real(replicas=1)\n"
    )
    command = [sys.executable, "-c", "import demo"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert done.stderr.endswith('put that call under `if __name__ == "__main__":`\n')
    assert done.stderr.count("Traceback") == 1
