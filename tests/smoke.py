"""Run the main commands of an installed Concur, outside the checkout.

`python tests/smoke.py run` uses the packages of that Python, and fails on an unexpected exit status
or a traceback. `run --compiled` also requires the compiled modules, and `run --gallery` also runs a
copy of each example of the gallery. `run --no-server` leaves out nodes and Honu, which need POSIX.
`python tests/smoke.py pins` prints the lowest declared version of every runtime dependency and
extra, as pip constraints.
"""

import json
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import metadata
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

PYPROJECT = Path(__file__).parents[1] / "pyproject.toml"
GALLERY = PYPROJECT.parent / "examples" / "gallery"
SOURCES = PYPROJECT.parent / "src" / "concur"
CONCUR = str(Path(sysconfig.get_path("scripts"), "concur"))
OPTIONS = {"--compiled", "--gallery", "--no-server"}
TIMEOUT_S = 900

COMMANDS = """
--version
list
compare raft multi-paxos --network lan --seconds 0.3 --clients 2 --jobs 2 --html report.html
simulate raft --seconds 2 --clients 1 --workload mixed:think_s=0.1 --faults leader-crash \
  --trace run.trace --history history.jsonl
replay run.trace --diagram run.svg --to 60
verify paxos --clients 1 --commands 1 --timeouts 0
check history.jsonl --model kv
search raft --network wan-3 --replicas 3 --workload ycsb-b:rate_total=50 --emit-config nodes
"""
SERVER_COMMANDS = """
test concur --print
honu put site greeting hello
honu get site greeting
"""
EMBED = """
import http.client, json, concur
from concur.serve.local import free_ports
address = f"127.0.0.1:{free_ports(1)[0]}"
with concur.embed(directory="node", etcd=address) as node:
    node.dict("config")["mode"] = "fast"
    assert node.dict("config")["mode"] == "fast"
    etcd = http.client.HTTPConnection(address)
    login = {"name": "default", "password": open("node/node.password").read().strip()}
    etcd.request("POST", "/v3/auth/authenticate", json.dumps(login))
    token = {"Authorization": json.load(etcd.getresponse())["token"]}
    etcd.request("POST", "/v3/kv/put", json.dumps({"key": "YQ==", "value": "Yg=="}), token)
    assert etcd.getresponse().status == 200
    assert node.store.get(b"a").value == b"b"
"""


def pins(pyproject: str) -> list[str]:
    """Return `name==lower bound` for each requirement outside the extras for contributors."""
    project = tomllib.loads(pyproject)["project"]
    groups = project["optional-dependencies"]
    extras = [group for name, group in groups.items() if name not in ("dev", "dev-quick")]
    found = []
    for requirement in (one for group in (project["dependencies"], *extras) for one in group):
        if requirement.startswith(f"{project['name']}["):
            continue
        bound = re.match(r"([\w.-]+)(?:\[.*?\])?>=([\w.]+)", requirement)
        if bound is None:
            sys.exit(f"error: {requirement!r} has no lower bound, expected name>=version")
        found.append(f"{bound[1]}=={bound[2]}")
    return found


def run(folder: str, *command: str, status: int = 0) -> None:
    print(Path(command[0]).name, *" ".join(command[1:]).split(), flush=True)
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, errors="replace", timeout=TIMEOUT_S
    )
    if done.returncode != status or re.search(r"Traceback|\w+Warning: ", done.stderr):
        sys.exit(f"{done.stdout}{done.stderr}error: failed, with exit status {done.returncode}")


def command_names(command, *path):
    """Yield the words that name a command and each of its subcommands."""
    yield path
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from command_names(subcommand, *path, name)


@contextmanager
def started(folder: str, *arguments: str) -> Iterator[str]:
    """Start a command that keeps running, and yield the first line that it prints."""
    print("concur", *arguments, flush=True)
    command = [CONCUR, *arguments]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def check_data_files() -> None:
    """Fail if the installed package lacks a data file of the checkout."""
    import concur

    installed = Path(concur.__file__).parent
    for file in SOURCES.rglob("*.*"):
        name = file.relative_to(SOURCES)
        is_data = file.suffix not in (".py", ".pyc", ".so") and not file.name.startswith(".")
        if is_data and not (installed / name).exists():
            sys.exit(f"error: {name} is not installed; add it to package-data in pyproject.toml")


def check_licences() -> None:
    """Fail if the installed package lacks its licence or the notices for its data."""
    for name in ("LICENSE", "NOTICE"):
        if not metadata.distribution("concur-consensus").read_text(f"licenses/{name}"):
            sys.exit(f"error: {name} is not installed; add it to license-files in pyproject.toml")


def run_planner(folder: str) -> None:
    """Load the planner's page and its script, and ask for the estimates of its first plan."""
    with started(folder, "plan", "--no-browser") as url:
        if not url.startswith("http://127.0.0.1:"):
            sys.exit("error: the planner did not start")
        root, _, token = url.partition("?token=")
        page = fetch(Request(url))
        fetch(Request(f"{root}{token}/main.js"))
        plan, _ = json.JSONDecoder().raw_decode(page.partition('"plan":')[2].lstrip())
        question = json.dumps({"op": "estimate", "plan": plan}).encode()
        if "raft" not in fetch(Request(f"{root}api", question, {"X-Token": token})):
            sys.exit("error: the planner has no estimate for Raft")


def fetch(request: Request) -> str:
    with build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT_S) as reply:
        return reply.read().decode()


def run_servers(folder: str) -> None:
    for line in SERVER_COMMANDS.strip().splitlines():
        run(folder, CONCUR, *line.split())
    run(folder, sys.executable, "-c", EMBED)
    with started(folder, "up", "raft", "--dir", "data") as line:
        if not line.startswith("ready redis://127.0.0.1:"):
            sys.exit("error: the cluster did not start")
        run(folder, CONCUR, "status", "--dir", "data")


def run_without_servers(folder: str) -> None:
    from typer.main import get_command

    from concur.cli.app import app

    for words in command_names(get_command(app)):
        run(folder, CONCUR, *words, "--help")
    run(folder, CONCUR, "simulate", "--no-such-option", status=2)
    for line in COMMANDS.strip().splitlines():
        run(folder, CONCUR, *line.split())
    if "<svg" not in Path(folder, "report.html").read_text("utf-8"):
        sys.exit("error: the report has no charts")
    run(folder, sys.executable, "-c", "import concur.testing.strategies")
    run_planner(folder)


def run_gallery(folder: str) -> None:
    for example in sorted(GALLERY.glob("*.py")):
        if sys.platform != "linux" and "pyeclib" in example.read_text("utf-8"):
            print(f"skipped {example.name}: pyeclib has wheels for Linux only")
            continue
        with tempfile.TemporaryDirectory(dir=folder) as alone:
            shutil.copy(example, alone)
            run(alone, sys.executable, example.name)


if __name__ == "__main__":
    if sys.argv[1:] == ["pins"]:
        print(*pins(PYPROJECT.read_text("utf-8")), sep="\n")
    elif sys.argv[1:2] == ["run"] and set(sys.argv[2:]) <= OPTIONS:
        from concur import compiled

        if "--compiled" in sys.argv and not compiled.IN_USE:
            sys.exit("error: the compiled modules were not built")
        check_data_files()
        check_licences()
        # On Windows, the planner may hold its working directory for a moment after it has stopped.
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
            run_without_servers(scratch)
            if "--no-server" not in sys.argv:
                run_servers(scratch)
            if "--gallery" in sys.argv:
                run_gallery(scratch)
    else:
        sys.exit(__doc__)
