"""The runbook, `concur up` and embedded nodes, with real processes."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

import concur as library
from concur._internal.text import toml_text
from concur.errors import BadInput
from concur.machines.kv import Get, Put
from concur.serve.client import Client
from tests.cli.clusters import GENEROUS_S, up
from tests.cli.helpers import concur, concur_json, refused
from tests.deploy.units import ARGUMENTS
from tests.embedded.banks import Bank
from tests.polling import until
from tests.processes import CONCUR
from tests.serve.backup.stored import STORED
from tests.serve.named import addresses

pytestmark = pytest.mark.xdist_group("processes")
RUNBOOK = (Path(__file__).parents[3] / "docs" / "guides" / "runbook.md").read_text("utf-8")


class Machines:
    """Runs the runbook's commands, with a directory and loopback ports for each machine."""

    def __init__(self, root, monkeypatch):
        self.root, self.chdir, self.running = root, monkeypatch.chdir, {}
        free = addresses(12)
        self.addresses = {f"10.0.0.{i}:7101": free.pop() for i in range(1, 8)}
        peers = {f"db{i}": self.addresses[f"10.0.0.{i}:7101"] for i in range(1, 5)}
        for name in peers:
            (root / name).mkdir()
            values = {"cluster": "orders", "node": name, "protocol": "raft", "machine": "kv"}
            values |= {"directory": "storage", "listen": {"admin": free.pop()}}
            values["nodes"] = {n: at for n, at in peers.items() if (n == "db4") == (name == "db4")}
            values["join"] = [peers["db1"]] if name == "db4" else []
            (root / name / "node.toml").write_text(toml_text(values))

    def run(self, host, line):
        folder = self.root / host
        self.chdir(folder)
        line = re.sub(r"(db\d):/var/lib/concur", rf"{self.root}/\1", line)
        line = line.replace("/var/lib/concur", str(folder))
        match [self.addresses.get(word, word) for word in shlex.split(line)]:
            case ["sudo", "systemctl", action, *_]:
                self.stop(host)
                if action != "stop":
                    words = [word.removeprefix("/etc/concur/") for word in ARGUMENTS]
                    self.running[host] = subprocess.Popen([*CONCUR, *words])
            case ["concur", "status", *words]:
                until(lambda: concur("status", *words).exit_code == 0)
            case ["concur", *words]:
                done = concur(*words)
                assert done.exit_code == 0, (line, done.output)
            case ["scp" | "mv" as program, source, target]:
                (shutil.copy if program == "scp" else shutil.move)(source, target)
            case _:
                pytest.fail(f"unknown command: {line}")

    def stop(self, host):
        if process := self.running.pop(host, None):
            process.terminate()
            process.wait(GENEROUS_S)


def test_the_runbook_works_as_written(tmp_path, monkeypatch):
    machines, expected = Machines(tmp_path, monkeypatch), {}
    try:
        for section in RUNBOOK.split("\n## ")[1:]:
            title, steps = section.split("\n")[0], re.findall(r"^(db\d)\$ (.*)", section, re.M)
            for hosts in re.findall(r"Repeat the last three commands on ([^.]*)", section):
                last = [line for _, line in steps[-3:]]
                steps += [(host, line) for host in hosts.split(" and ") for line in last]
            if not steps:
                continue
            monkeypatch.setenv("CONCUR_BOOTSTRAP", "1" if title == "Start" else "")
            for step in steps:
                machines.run(*step)
            if title == "Restore a backup":
                expected["Back up"] = None  # it was written after the backup
            machines.run("db1", "concur status --dir node.toml")
            with Client([machines.addresses["10.0.0.1:7101"]]) as client:
                assert {key: client.read(Get(key)) for key in expected} == expected
                client.propose(Put(title, 1))
            expected[title] = 1
            machines.run("db1", "concur admin backup all --overwrite --dir node.toml")  # db1 has it
        assert len(expected) == 5
        assert machines.running["db2"].wait(GENEROUS_S) == 2
    finally:
        for host in list(machines.running):
            machines.stop(host)


@pytest.mark.long
def test_concur_up_starts_from_a_restored_and_from_a_recovered_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    concur_json("restore", str(STORED), "--dir", "data")
    with up("zab", "--replicas", "2", "--dir", "data") as cluster:
        assert cluster.ask("APPEND", "greeting", "!") == b":6\r\n"
        assert concur_json("admin", "backup", "backup", "--dir", "data")["protocol"] == "zab"
        assert "in use" in refused("recover", "data", "--yes")
    shutil.rmtree("data/r1/storage")
    problems = [row["problems"] for row in concur_json("inspect", "data", status=1)["items"]]
    assert list(map(bool, problems)) == [True, False]
    assert concur_json("recover", "data", "--yes")["next"] == [
        f"run concur up zab --dir {tmp_path.resolve() / 'data'}"
    ]
    with up("raft", "--replicas", "1", "--dir", "data") as cluster:
        assert cluster.ask("GET", "greeting") == b"$6\r\nhello!\r\n"


def test_an_embedded_cluster_keeps_its_objects_and_never_reuses_a_token(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def deposit(directory, backup=None):
        with library.embed(directory=directory, objects={"bank": Bank}) as node:
            if backup:
                node["bank"].add("ann", 10)
                node.backup(backup)
                with pytest.raises(BadInput, match="overwrite=True"):
                    node.backup(backup)
            with node.lock("report") as held:
                return node["bank"].add("ann", 1), held.token

    first = deposit("old", "backup")
    concur_json("restore", "backup", "--dir", "new")
    second = deposit("new")
    assert concur_json("inspect", "new")["intact"]
    shutil.copytree("new", "twin")
    given = f"bank={Bank.__module__}:Bank"
    concur_json("recover", "twin", "--yes", "--output", "twin.backup", "--object", given)
    concur_json("recover", "new", "--yes")  # the log holds effects, so it needs no class
    third = deposit("new")
    assert (first[0], second[0], third[0]) == (11, 11, 12)
    assert first[1] < second[1] < third[1]
