"""The deployment guide works as written, and loses no acknowledged write."""

import json
import os
import re
import shlex
import shutil
import signal
import sys
import time
from collections import defaultdict

import pytest

from tests.deploy.hosts import DEPLOY, ROOT, as_user, child_of, network
from tests.polling import until
from tests.serve.etcd.deployment import DEADLINE_S, needs

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("processes"), needs("redis-cli")]

GUIDE = (ROOT / "docs" / "guides" / "deploy.md").read_text("utf-8")
SECTIONS = {
    text.partition("\n")[0].lower().replace(" ", "-"): text for text in re.split(r"\n#+ ", GUIDE)
}
STEP = r"```console\n(.*?)```|Repeat (?:these commands|\[[\w ]+\]\(#([\w-]+)\)) for ([^.,]+)"
SUDO = """[ "$1" = -u ] || exec "$@"
exec setpriv --reuid="$2" --regid="$2" --clear-groups "${@:3}"
"""
SHORT_LIFE_S = 45


def block(language, text=GUIDE):
    return re.search(rf"```{language}\n(.*?)```", text, re.S)[1]


def commands(section):
    """Yield the lines of a section, and those that it says to repeat for other machines."""
    last = ""
    for lines, anchor, hosts in re.findall(STEP, SECTIONS[section], re.S):
        last = block("console", SECTIONS[anchor]) if anchor else lines or last
        for host in (hosts or "db1").split(" and "):
            yield from last.replace("db1", host).splitlines()


class Systemd:
    """Runs a host's installed units with their command, user, environment and directories."""

    def __init__(self):
        self.environment, self.running = {}, {}

    def control(self, host, action, *words):
        for word in (word for word in words if word != "--now"):
            if action == "set-environment":
                self.environment.update([word.split("=")])
            elif action == "unset-environment":
                del self.environment[word]
            elif word.endswith(".timer"):
                host.run(f"test -f /etc/systemd/system/{word}")
            else:
                if action in ("restart", "disable"):
                    process = self.running.pop(word)
                    if action == "restart":
                        os.kill(child_of(process), signal.SIGTERM)
                    # A removed node exits by itself.
                    assert process.wait(DEADLINE_S) == (0 if action == "restart" else 2)
                if action != "disable":
                    self.start(host, word)

    def start(self, host, name):
        text = host.run(f"cat /etc/systemd/system/{name}.service").replace("%l", host.name)
        unit = dict(re.findall(r"^(\w+)=(.*)", text, re.M))
        for key, parent in (("StateDirectory", "lib"), ("CacheDirectory", "cache")):
            if key in unit:
                host.run(f"install -d -m 700 -o {unit['User']} /var/{parent}/{unit[key]}")
        own = dict(re.findall(r"^Environment=(\w+)=(.*)", text, re.M))
        line = as_user(unit["User"], self.environment | own) + unit["ExecStart"]
        if unit["Type"] == "oneshot":
            host.run(line)
        else:
            self.running[name] = host.start(line, f"{name}.log")


class Operator:
    """Types the guide's commands."""

    def __init__(self, hosts):
        self.hosts, self.systemd = hosts, defaultdict(Systemd)
        self.variables, self.typed = "", set()
        hosts["ops"].install("ssh", 'exec "ssh-$1" "${@:2}"')
        hosts["ops"].install(
            "scp",
            """to=${!#}; for file in "${@:1:$#-1}"; do
            ssh "${to%:*}" "cat > ${to#*:}${file##*/}" < "$file" || exit; done""",
        )

    def follow(self, *sections):
        for section in sections:
            for line in commands(section):
                self.type(line)

    def type(self, line):
        self.typed.add(line)
        name, _, command = line.partition("$ ")
        host = self.hosts[name]
        if command.startswith("sudo systemctl "):
            return self.systemd[host].control(host, *command.split()[2:])
        if re.match(r"(export )?\w+=", command):
            self.variables += f"{command}\n"
        return host.run((self.variables if name == "ops" else "") + command)

    def provide(self, *names):
        for host in (self.hosts[name] for name in names):
            host.install("sudo", SUDO)
            enter = shlex.join(word for word in host.enter if word != "--pid")  # not from a sibling
            self.hosts["ops"].install(f"ssh-{host.name}", f'exec {enter} bash -c "$*"')

    def get(self, name, path):
        curl = 'curl -sf --cacert certs/ca.pem -H "Authorization: Bearer $(cat certs/token)"'
        return self.hosts["ops"].run(f"{curl} https://{name}:8001{path}", check=False)

    def expiry(self, name):
        return float(re.search(r'{file="certificate"} (\S+)', self.get(name, "/metrics"))[1])

    def restart(self, *names):
        for name in names:
            self.type(f"{name}$ sudo systemctl restart concur")
            until(lambda name=name: self.get(name, "/ready"))


def found(hosts):
    operator, ops = Operator(hosts), hosts["ops"]
    operator.provide("db1", "db2", "db3")
    shutil.copytree(DEPLOY, ops.home / "deploy")
    (ops.home / "node.toml").write_text(block("toml"))
    operator.follow("certificates", "prepare-each-machine", "found-the-cluster")
    return operator, ops


def test_a_cluster_is_renewed_reconfigured_and_moved_under_load(tmp_path):
    def written():
        return (ops.folder / "writer.log").read_text().splitlines()

    def wait_for_writes():
        enough = len(written()) + 300
        until(lambda: len(written()) > enough)

    with network(tmp_path) as hosts:
        operator, ops = found(hosts)
        operator.follow("connect")
        first, last = ("db1", "db2", "db3"), ("db1", "db3", "db4")
        program = f"{sys.executable} {ROOT}/tests/deploy/writer.py"
        writer = ops.start(f"{program} db1 db2 db3 db4", "writer.log")
        wait_for_writes()
        operator.follow("back-up")
        hosts["db1"].run("concur inspect /var/lib/concur-backups/*.backup")

        # A year later: the processes have only ever had certificates that are about to expire.
        for line in commands("renew-certificates"):
            operator.type(line.replace("--renew", f"--renew --days {SHORT_LIFE_S / 86400}"))
        operator.restart(*first)
        end = max(map(operator.expiry, first))
        assert end < time.time() + SHORT_LIFE_S
        operator.follow("renew-certificates")
        until(lambda: time.time() > end + 1)
        assert min(map(operator.expiry, first)) > end + 364 * 86400
        wait_for_writes()

        operator.follow("change-a-timeout")  # each restart needs new handshakes with the others
        wait_for_writes()
        operator.type('ops$ concur admin leader db3 https://db1:8001 "${auth[@]}"')
        hosts["db3"].run("ip link set eth0 down")  # its peers get no reset
        hosts.pop("db3").destroy()
        wait_for_writes()
        operator.provide("db3", "db4")
        operator.follow("under-the-same-name", "under-a-new-name")
        operator.restart("db1")  # with the file that lists db4
        wait_for_writes()

        ops.run(f"echo {' '.join(last)} > stopping && mv stopping stop")
        assert writer.wait(DEADLINE_S) == 0, written()[-20:]
        print(len(written()), "acknowledged writes")
        for name in last:
            status = json.loads(operator.get(name, "/status"))
            assert status["parameters"]["election_timeout_s"] == [0.5, 1.0]
            assert (sorted(status["nodes"]), status["alarms"]) == (list(last), [])
        assert operator.typed >= set(re.findall(r"^\w*\$ .*", GUIDE, re.M))


@needs("haproxy")
def test_haproxys_default_check_follows_readiness(tmp_path):
    def states():
        log = (ops.folder / "haproxy.log").read_text()
        return dict(re.findall(r"check for server concur/(\w+) .*status: \S+ (\w+)", log))

    with network(tmp_path) as hosts:
        _, ops = found(hosts)
        (ops.home / "haproxy.cfg").write_text(f"{block('haproxy')}    option log-health-checks\n")
        ops.start("haproxy -db -n 100 -f haproxy.cfg", "haproxy.log")
        until(lambda: states() == {"db1": "UP", "db2": "UP", "db3": "UP"})
        redis = "redis-cli --tls --cacert certs/ca.pem -a $(cat certs/password)"
        assert [ops.run(f"{redis} incr n") for _ in range(3)] == ["1\n", "2\n", "3\n"]
        for name in ("db2", "db3"):
            hosts[name].destroy()
        until(lambda: states()["db1"] == "DOWN")
