"""The recipe for gunicorn and uvicorn, with the real servers."""

import http.client
import shutil
import signal
import subprocess
import sys
from contextlib import closing, suppress

import pytest

import concur
from concur.serve.local import free_ports
from tests.embedded.clusters import DEADLINE_S
from tests.polling import until
from tests.processes import ROOT

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("embedded")]

SERVERS = {  # the command, and what the log says when a worker has exited
    "gunicorn": (
        "-m gunicorn -c web_workers.py --workers 2 --preload --no-control-socket "
        "--bind 127.0.0.1:{} web_workers:wsgi",
        "Worker exiting",
    ),
    "uvicorn": ("web_workers.py {}", "Finished server process"),
}


@pytest.mark.parametrize("server", SERVERS)
def test_workers_share_a_counter_across_a_reload(tmp_path, server):
    def hit():
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)
        with suppress(ConnectionRefusedError), closing(connection):
            connection.request("GET", "/")
            return int(connection.getresponse().read())

    (port,), (arguments, exited), log = free_ports(1), SERVERS[server], tmp_path / "log"
    shutil.copy(ROOT / "examples/web_workers.py", tmp_path)
    command = [sys.executable, *arguments.format(port).split()]
    with log.open("w") as output:
        master = subprocess.Popen(command, cwd=tmp_path, stdout=output, stderr=output)
    try:
        assert [until(hit) for _ in range(5)] == [1, 2, 3, 4, 5]
        master.send_signal(signal.SIGHUP)
        until(lambda: log.read_text().count(exited) >= 2)
        assert [until(hit) for _ in range(5)] == [6, 7, 8, 9, 10]
    finally:
        master.terminate()
        status = master.wait(DEADLINE_S)
    assert status == 0, log.read_text()
    assert "Traceback" not in log.read_text()
    with concur.embed(directory=tmp_path / "data") as node:  # the master has freed the directory
        assert node.counter("hits").get() == 10
