"""Real processes whose syncs hang."""

import signal
import subprocess
import sys
import time

import pytest

from concur.serve.storage.disk import Disk
from concur.serve.storage.snapshots import Job, Saver
from tests.polling import async_until
from tests.serve.redis.clusters import play

NODE = """
import asyncio, pathlib, subprocess, sys, time
from concur.protocols.raft import Raft
from concur.serve.local.directory import make
from concur.serve.server import Server
from concur.serve.system import shutdown_guard
from concur.serve.system.process import run

if sys.argv[2] in ("loop", "stop"):
    shutdown_guard.STOP_S = 0.1
if sys.argv[3] == "asyncio":
    sys.modules["uvloop"] = None

def block(server):
    if sys.argv[2] == "stop":
        server._opened.callback(time.sleep, 60)
    child = subprocess.Popen(["sleep", "5"])
    child.terminate()
    print(child.wait(), flush=True)
    if sys.argv[2] == "loop":
        time.sleep(60)

async def start(server, start=Server.start):
    await start(server)
    asyncio.get_running_loop().call_later(0.1, block, server)

Server.start = start
sys.exit(run(make(pathlib.Path(sys.argv[1]), Raft(), 1, "kv", 0, 0)[0]))
"""


@pytest.mark.parametrize(("blocked", "status"), [("loop", 1), ("stop", 1), ("nothing", 0)])
@pytest.mark.parametrize("loop", ["default", "asyncio"])
def test_a_signal_stops_a_blocked_node_and_its_child(tmp_path, blocked, status, loop):
    command = [sys.executable, "-c", NODE, tmp_path / "cluster", blocked, loop]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as node:
        try:
            assert int(node.stdout.readline()) == -signal.SIGTERM
            node.send_signal(signal.SIGTERM)
            _, log = node.communicate(timeout=30)
        finally:
            node.kill()
    assert (node.returncode, log.count(b"its shutdown is blocked")) == (status, status)


@pytest.mark.parametrize(("call", "number"), [("sync", 1), ("sync_names", 2)])
def test_a_node_sees_the_call_in_which_its_snapshot_waits(tmp_path, monkeypatch, call, number):
    monkeypatch.setattr(Disk, call, lambda *_: time.sleep(60))
    saver = Saver(Disk(tmp_path))
    try:
        saver.save(Job("file", lambda out: out.write([b"state"]), len, list))
        play(lambda: async_until(lambda: saver.disk_call == number))
    finally:
        saver.close()
