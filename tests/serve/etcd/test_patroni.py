"""An unmodified Patroni keeps one primary among two PostgreSQL servers."""

import json
import os
import pwd
import shutil
import signal
import tempfile
import threading
import time
from base64 import b64decode
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil
import psycopg
import pytest

from concur.serve.local import free_ports
from examples.postgres_isolation import find_programs
from tests.polling import until
from tests.serve.etcd.deployment import NAMES, bare_environment, deployed, needs, spawn

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("processes"),
    needs("patroni", "etcdctl"),
    pytest.mark.skipif(not find_programs(), reason="needs PostgreSQL: apt install postgresql"),
]
TTL_S = 20
"""The least that Patroni allows."""


class Member:
    """One Patroni and its PostgreSQL server."""

    def __init__(self, name, home, account, cluster):
        self.name, self.home, self.account = name, home, account
        self.log = cluster.folder.parent / f"{name}.log"
        self.port, api_port = free_ports(2)
        api, database = f"127.0.0.1:{api_port}", f"127.0.0.1:{self.port}"
        etcd = {"protocol": cluster.scheme, "hosts": [cluster.listen[n]["etcd"] for n in NAMES[:3]]}
        for key, file in zip(("cert", "key", "cacert"), cluster.client_tls or (), strict=False):
            etcd[key] = shutil.copyfile(file, f"{home}/{key}")
        settings = {
            "scope": "orders", "name": name, "etcd3": etcd, "watchdog": {"mode": "off"},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {
                "dcs": {"ttl": TTL_S, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-sync", "no-locale"],
            },
            "postgresql": {
                "listen": database, "connect_address": database, "data_dir": f"{home}/{name}",
                "bin_dir": str(find_programs()), "pgpass": f"{home}/{name}.pgpass",
                "authentication": {
                    "superuser": {"username": "postgres"}, "replication": {"username": "copy"},
                },
                "pg_hba": ["host all all 127.0.0.1/32 trust",
                           "host replication all 127.0.0.1/32 trust"],
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
                "basebackup": {"checkpoint": "fast"},
            },
        }  # fmt: skip
        (home / f"{name}.yml").write_text(json.dumps(settings))

    def start(self):
        self.process = spawn(
            ["patroni", f"{self.name}.yml"], self.log, cwd=self.home,
            env=bare_environment(self.home), **self.account,
        )  # fmt: skip

    def kill(self):
        """Kill Patroni and PostgreSQL, which is not its child, as a power cut would."""
        roots = [self.process.pid] if self.process.poll() is None else []
        with suppress(FileNotFoundError):
            pid_file = self.home / self.name / "postmaster.pid"
            roots.append(abs(int(pid_file.read_text().split()[0])))
            pid_file.unlink()
        for pid in roots:
            with suppress(psutil.NoSuchProcess):
                root = psutil.Process(pid)
                root.suspend()
                for process in (*root.children(recursive=True), root):
                    with suppress(psutil.NoSuchProcess):
                        process.send_signal(signal.SIGKILL)
        self.process.wait()

    def connect(self):
        return psycopg.connect(host="127.0.0.1", port=self.port, user="postgres", autocommit=True)

    def ask(self, query):
        """Return the value that `query` selects, or None if the server cannot answer."""
        with suppress(psycopg.Error), self.connect() as connection:
            return connection.execute(query).fetchone()[0]

    def is_primary(self):
        return self.ask("SELECT NOT pg_is_in_recovery()")

    def orders(self):
        return self.ask("SELECT count(*) FROM orders")


@contextmanager
def members(cluster):
    with tempfile.TemporaryDirectory() as home, ExitStack() as running:
        account = {}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            nobody = pwd.getpwnam("nobody")
            os.chown(home, nobody.pw_uid, nobody.pw_gid)
            account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        both = [Member(name, Path(home), account, cluster) for name in ("pg1", "pg2")]
        for member in both:  # they race to initialize the database
            member.start()
            running.callback(member.kill)
        yield both


@contextmanager
def sampled_primaries(both):
    """Yield a list, to which each change of the set of primaries is appended."""
    seen, stop = [], threading.Event()

    def sample():
        while not stop.wait(0.25):
            now = [member.name for member in both if member.is_primary()]
            if now and [now] != seen[-1:]:
                seen.append(now)

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield seen
    finally:
        stop.set()
        thread.join()


def have_started(both):
    if "No module named 'idna'" in both[0].log.read_text():
        pytest.skip("Patroni needs idna for TLS: apt install python3-idna")
    return {member.is_primary() for member in both} == {False, True}


def leader_key(cluster):
    """Return the name in Patroni's leader key, and the revision that created the key."""
    (item,) = until(lambda: cluster.etcdctl("get", "/service/orders/leader"))["kvs"]
    return b64decode(item["value"]).decode(), item["create_revision"]


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_only_the_loss_of_the_primary_causes_a_failover(tmp_path, tls):
    with (
        deployed(tmp_path, tls=tls) as cluster,
        members(cluster) as both,
        sampled_primaries(both) as primaries,
    ):
        until(lambda: have_started(both))
        standby, primary = sorted(both, key=Member.is_primary)
        held = leader_key(cluster)
        assert held[0] == primary.name

        with primary.connect() as session:  # a demotion would close it
            session.execute("CREATE TABLE orders (node text)")
            for name in NAMES[:3]:  # in turn, so Patroni also loses the node that it talks to
                cluster.admin("leader", name)
                cluster.kill(name)
                cluster.leader()
                time.sleep(TTL_S + 2 if name == NAMES[2] else 4)  # an unrenewed lease would expire
                session.execute("INSERT INTO orders VALUES (%s)", [name])
                cluster.start(name)
        assert leader_key(cluster) == held
        assert "demot" not in primary.log.read_text().lower()
        until(lambda: standby.orders() == 3)

        primary.kill()
        until(standby.is_primary)
        assert leader_key(cluster)[0] == standby.name
        with standby.connect() as session:
            session.execute("INSERT INTO orders VALUES ('after')")
        primary.start()
        until(lambda: primary.orders() == 4)
        assert primaries == [[primary.name], [standby.name]]
