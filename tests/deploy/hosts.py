"""Machines with names, users and files of their own, made of Linux namespaces.

The namespaces have no names and no link to the machine's network. They end with their processes.
"""

import os
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.processes import ROOT
from tests.serve.etcd.deployment import DEADLINE_S, spawn

DEPLOY = ROOT / "deploy"
UNSHARE = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork"]
OVERLAYS = """
mount -t tmpfs -o size=64m,mode=755 run /run
for top in etc opt; do
    mkdir /run/$top /run/$top.work
    mount -t overlay -o lowerdir=/$top,upperdir=/run/$top,workdir=/run/$top.work $top /$top
done
"""


class Host:
    """A machine with its own /etc, /opt and /var, on which Concur is installed."""

    def __init__(self, name, folder):
        self.name, self.folder, self.home, self.started = name, folder, folder / "home", []
        for each in ("home", "var/lib", "var/cache", "var/log", "var/tmp"):
            (folder / each).mkdir(parents=True)
        shared = folder.parent
        self.environment = {"PATH": f"/opt/concur/bin:{os.environ['PATH']}", "HOME": str(self.home)}
        script = f"""
            umask 022
            {OVERLAYS}
            rm -rf /etc/hosts /etc/nsswitch.conf /etc/concur /opt/concur
            touch /etc/hosts && mount --bind {shared}/hosts /etc/hosts
            echo 'hosts: files' > /etc/nsswitch.conf
            mount --bind {folder}/var /var && chmod 1777 /var/tmp
            mkdir -p /opt/concur/bin /etc/systemd/system
            {_mounts_for_other_users(Path(sys.base_prefix), Path(sys.prefix), ROOT, shared)}
            hostname {name}
            ip link set lo up
            echo up && exec cat
        """
        self._holder = subprocess.Popen(
            [*UNSHARE, "sh", "-ec", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self._holder.stdout.readline() == b"up\n"
        self.pid = child_of(self._holder)
        self.enter = ["nsenter", f"--target={self.pid}", "--net", "--mount", "--uts", "--pid"]
        self.enter += ["env", f"--chdir={self.home}"]
        self.install("concur", f'PYTHONPATH={ROOT}/src exec {sys.executable} -m concur "$@"')

    def install(self, name, script):
        path = f"/opt/concur/bin/{name}"
        self.run(f"cat > {path} && chmod 755 {path}", input=f"#!/bin/bash\n{script}\n")

    def run(self, line, check=True, input=""):
        """Return a shell command's output. Without `check`, a failure returns None."""
        done = subprocess.run(
            [*self.enter, "timeout", str(DEADLINE_S), "bash", "-ec", line],
            env=self.environment, input=input, capture_output=True, text=True,
        )  # fmt: skip
        output = (done.stdout + done.stderr)[-3000:]
        assert not (check and done.returncode), f"{self.name}$ {line}\n{output}"
        return None if done.returncode else done.stdout

    def start(self, line, log):
        """Start a command, whose output is appended to the file `log` in `folder`."""
        command = [*self.enter, *shlex.split(line)]
        self.started.append(spawn(command, self.folder / log, env=self.environment))
        return self.started[-1]

    def destroy(self):
        """End the first process, upon which the kernel kills all others."""
        self._holder.stdin.close()
        self._holder.stdout.close()
        for process in (*self.started, self._holder):
            process.wait(DEADLINE_S)


def child_of(process):
    return int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())


def as_user(user, environment, directory="/"):
    """Return the prefix that runs a command without privileges."""
    variables = shlex.join(f"{name}={value}" for name, value in environment.items())
    return f"setpriv --reuid={user} --regid={user} --clear-groups env -C {directory} {variables} "


def _mounts_for_other_users(*paths):
    """Return commands that replace each private parent of `paths` with one that has only them."""
    closed = {p for path in paths for p in path.parents if not p.stat().st_mode & 1}
    closed = {p for p in closed if closed.isdisjoint(p.parents)}
    below = [path for path in paths if closed.intersection(path.parents)]
    lines = [f"mount --bind -o X-mount.mkdir {path} /run/{i}" for i, path in enumerate(below)]
    lines += [f"mount -t tmpfs -o size=1m,mode=755 empty {path}" for path in closed]
    lines += [f"mount --bind -o X-mount.mkdir /run/{i} {path}" for i, path in enumerate(below)]
    return "\n".join(lines)


class Network(dict):
    """Hosts by name, on a bridge inside the host `ops`. A host is created on first use."""

    def __init__(self, folder, stack):
        self.folder, self._stack, self._count = folder, stack, 0
        (folder / "hosts").touch()
        self["ops"]

    def __missing__(self, name):
        self._count = number = self._count + 1
        host = self[name] = Host(name, self.folder / f"{name}-{number}")
        self._stack.callback(host.destroy)
        host.address = f"10.0.0.{number}"
        if name == "ops":
            host.run("ip link add eth0 type bridge && ip link set eth0 address 02:00:00:00:00:01")
        else:
            link = f"ip link add v{number} up master eth0 type veth peer eth0 netns {host.pid}"
            enter = ["nsenter", f"--target={self['ops'].pid}", "--net"]
            subprocess.run([*enter, *link.split()], check=True)
        host.run(f"ip address add {host.address}/24 dev eth0 && ip link set eth0 up")
        lines = "".join(f"{each.address} {each.name}\n" for each in self.values())
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{lines}")
        return host


@contextmanager
def network(folder):
    """Yield a `Network`, or skip the test if it cannot be made. No node may log a traceback."""
    tools = all(map(shutil.which, ("unshare", "nsenter", "setpriv", "ip", "useradd", "curl")))
    if not tools or subprocess.run([*UNSHARE, "sh", "-ec", OVERLAYS]).returncode:
        pytest.skip("needs root, Linux namespaces, overlayfs, iproute2 and curl")
    with ExitStack() as stack:
        yield Network(folder, stack)
    for log in folder.glob("*/concur.log"):
        assert "Traceback" not in log.read_text(), log
