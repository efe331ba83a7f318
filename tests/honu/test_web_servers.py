"""A database that is opened before a fork loses nothing, even if no fork hook of Python runs."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest

from concur import honu
from tests.honu.helpers import DEADLINE_S, ENGINES
from tests.polling import until
from tests.verify.cases import cases

APP = """
import os, threading
from concur import honu

db = honu.open("data", shared=True, listen="127.0.0.1:0")
db.watch().poll(0.01)
db.put("threads", b"%d" % threading.active_count())

def application(environ, start):
    if environ["PATH_INFO"] != "/":
        os.mkdir("received" + environ["PATH_INFO"])  # fails if a request arrives twice
        db.put(environ["PATH_INFO"], b"order")
        db.update("count", lambda old: b"%d" % (int(old or 0) + 1))
    start("200 OK", [])
    return [b"%d" % os.getpid()]
"""
UWSGI = "import pyuwsgi, sys; pyuwsgi.run(sys.argv[1:])"
SERVERS = {
    "pyuwsgi": "serve.py --http-socket fd://{} --master --processes 3 --module app -L",
    "gunicorn": "-m gunicorn --bind fd://{} --workers 3 app",
    "gunicorn preloading": "-m gunicorn --bind fd://{} --workers 3 --preload app",
}
# Concur's hooks are not registered, so to Concur this is a fork in C. `os.fork` still renews the
# GIL: after a bare `fork()`, the child can deadlock if another thread was waiting for it.
# The standard library's modules are imported first, so that they keep their own hooks.
UNHOOKED_FORK = """
import concurrent.futures.thread, logging, os, signal, sys, threading, warnings
warnings.filterwarnings("ignore", "This process")  # is multi-threaded
os.register_at_fork = lambda **hooks: None
from concur import honu
from concur._internal.process import same_process

def in_child(work):
    others = [each for each in threading.enumerate() if each is not threading.main_thread()]
    if not os.fork():
        signal.alarm(60)
        assert not same_process, "a hook has run"
        for each in others:
            each.join = None  # after a bare fork, it would never return
        try:
            work()
        except honu.Closed as error:
            print("shared=True" in str(error), flush=True)
        sys.exit()
    assert os.wait()[1] == 0

with honu.open(sys.argv[1], shared=sys.argv[2] == "True") as db:
    db.put("before", b"")
    for use in (lambda: db.put("child", b""), lambda: db.get("k"), db.status, db.close):
        in_child(use)
    in_child(lambda: None)
    db.put("after", b"")
with honu.open(sys.argv[1]) as db:
    print(*dict(db.iter()))
"""


@contextmanager
def serving(name, folder):
    (folder / "app.py").write_text(APP)
    (folder / "serve.py").write_text(UWSGI)
    (folder / "received").mkdir()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = subprocess.Popen(
            [sys.executable, *SERVERS[name].format(listener.fileno()).split()],
            cwd=folder,
            env=os.environ | {"HOME": str(folder), "UWSGI_BINARY_PATH": sys.executable},
            pass_fds=[listener.fileno()],
            process_group=0,
        )
        try:
            yield server, listener.getsockname()
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()


def get(address, path, retries=3):
    """Return the pid of the worker that served `path`.

    On a reload, each of uWSGI's three workers may drop a connection that it has just accepted.
    A retry cannot hide a crash in Honu, because the application refuses a repeated write.
    """
    try:
        with closing(HTTPConnection(*address, timeout=DEADLINE_S)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as response:
                assert response.status == 200
                return int(response.read())
    except ConnectionResetError:
        if not retries:
            raise
        return get(address, path, retries - 1)


@pytest.mark.parametrize("name", cases(SERVERS, "gunicorn"))
def test_all_requests_are_stored_across_a_reload(tmp_path, name):
    pytest.importorskip(name.split()[0])

    def request(path):
        if path == "/600":
            server.send_signal(signal.SIGHUP)
        return get(address, path)

    paths = [f"/{n}" for n in range(1000)]
    with ThreadPoolExecutor(4) as pool, serving(name, tmp_path) as (server, address):
        workers = set(pool.map(request, paths[:500]))
        list(pool.map(request, paths[500:900]))
        until(lambda: request("/") not in workers)
        list(pool.map(request, paths[900:]))
    with honu.open(tmp_path / "data", shared=True) as db:
        assert dict(db.iter("/")) == dict.fromkeys(paths, b"order")
        assert db.get("count") == b"1000"
        if name == "pyuwsgi":
            assert db.get("threads") == b"1"


@pytest.mark.parametrize("engine", ENGINES)
def test_a_master_warns_of_an_engine_that_is_not_fork_safe(open_db, monkeypatch, caplog, engine):
    master = SimpleNamespace(worker_id=lambda: 0, masterpid=os.getpid)
    monkeypatch.setitem(sys.modules, "uwsgi", master)
    open_db(engine=engine, shared=True)
    assert ("--lazy-apps" in caplog.text) == (engine in ("rocksdb", "leveldb"))


@pytest.mark.parametrize("shared", [False, True])
def test_a_child_of_a_c_fork_reconnects_or_raises_and_exits_without_harm(tmp_path, shared):
    command = [sys.executable, "-c", UNHOOKED_FORK, tmp_path, str(shared)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
    expected = ["after before child"] if shared else [*["True"] * 3, "after before"]
    assert done.stdout.splitlines() == expected


def test_a_c_fork_is_noticed_where_the_kernel_cannot_clear_a_flag():
    script = """if True:
        import ctypes, errno, mmap, os
        class Page(mmap.mmap):
            def madvise(self, advice):
                raise OSError(errno.ENOSYS, "not implemented")
        mmap.mmap = Page
        from concur._internal.process import after_fork, check_fork
        after_fork(lambda: print("parent" if child else "child"))
        child = ctypes.PyDLL(None).fork()
        check_fork()
        check_fork()
        if child:
            os.wait()
    """
    output = subprocess.check_output([sys.executable, "-c", script], timeout=DEADLINE_S)
    assert output == b"child\n"
