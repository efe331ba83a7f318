"""A cluster of processes on this machine: made once, started, watched, stopped.

    <dir>/cluster.toml          who there is; written last when a cluster is made, so that a folder
                                without it never served anybody, and may be made again
    <dir>/r1/node.toml          what `concur serve` is told
    <dir>/r1/storage/           journal and snapshots
    <dir>/r1/log                what the process has to say

A process that ends without being asked is started again after a moment, as whoever runs servers for
a living would have it: so `kill -9` is survived for good, and not only once for each node. One that
cannot begin (a full disk, a port that is taken) ends the cluster while that is being started; later
the others serve without it, and it is tried again, less and less often. If its whole folder is
gone, its configuration is written again, and it recovers from the others.
"""

import asyncio
import fcntl
import re
import secrets
import shutil
import socket
import sys
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated, Any

import msgspec

from concur._internal.inputs import read_toml
from concur.base import Protocol
from concur.errors import BadInput
from concur.serve.config import NODES_MAX, NodeConfig, read, universe
from concur.serve.net.addresses import cannot_listen
from concur.serve.server import Server
from concur.serve.storage import layout
from concur.serve.storage.disk import Disk, make_directories, replace

RESTART_AFTER_S = 0.5
RESTART_AFTER_S_MAX = 10.0
READY_S_MAX = 60.0
STOP_S_MAX = 10.0
CANNOT_BEGIN = 2
"""Exit status of a node that was told something wrong, or does not find what it needs."""
LAST_BYTES = 4096
LOOK_S = 0.25
PORTS = range(20_000, 32_768)
"""Below those that systems hand out to connections, one of which may come while a node is down."""
PLAN, LOCK = "cluster.toml", "lock"
NEARBY: dict[str, Any] = {
    "heartbeat_s": 0.05,
    "election_timeout_s": (0.15, 0.3),
    "resend_s": 0.1,
    "retry_s": 0.25,
    "reads": "lease",
    "snapshot_every": 20_000,
    "snapshot_every_bytes": 16 << 20,
    "acknowledge_first": True,
}
"""Parameters of a local cluster where nobody says otherwise. The protocols' own defaults bear the
round trips of a continent; here one takes less than a millisecond. And leases need a bound on how
far the clocks of nodes drift apart: here all go by the same one. Nodes take their snapshots at the
same time and on the same cores, so they take few: one for 100,000 small puts, as etcd does."""
THRIFTY_S = 0.05
"""Its nodes share cores and a disk (`concur.serve.thrifty`). A heartbeat takes along what waits,
so to wait for longer would spare nothing."""
QUORUMS = {"phase1_quorum", "phase2_quorum"}
"""With one of these parameters a majority may be no quorum, nor with spares, which may become
learners. Then every write would wait for the spared."""


class Plan(msgspec.Struct, frozen=True):
    """The fields of the file PLAN that a restart reads."""

    machine: str
    replicas: Annotated[int, msgspec.Meta(ge=1, le=NODES_MAX)]
    spares: Annotated[int, msgspec.Meta(ge=0, le=NODES_MAX)]
    ports: tuple[int, ...] = ()


def make(
    directory: Path,
    protocol: Protocol,
    replicas: int,
    machine: str,
    port: int,
    spares: int = 0,
    named: Collection[str] = (),
) -> list[NodeConfig]:
    """Make a cluster on this machine, or find the one that is there. Raises BadInput.

    Node i listens to clients at `port` + i - 1; at free ports if it is 0. The last `spares` nodes
    have no vote until an operator gives them one. Parameters that are `named` are meant as they
    are, even if that is their default.
    """
    members = len(universe(protocol, replicas).members)  # some have one, whatever is asked for
    if spares and not protocol.tags.membership:
        raise BadInput(f"--spares {spares}: but {protocol.label} never changes its members")
    plan = directory / PLAN
    declared = type(protocol).parameters
    given = protocol.get_params(deep=False)
    meant = {name: v for name, v in given.items() if name in named or v != declared[name].default}
    if plan.exists():
        there = found(directory, protocol, members, machine, port, spares)
        for name, value in meant.items():
            if (before := getattr(there[0].make_protocol(), name)) != value:
                raise BadInput(
                    f"--dir {directory}: its nodes have {name}={before!r}, expected the same "
                    "again; to change it, edit each node.toml"
                )
        return there
    replicas = members + spares
    names = [f"r{i + 1}" for i in range(replicas)]
    refuse_strange(directory)
    for name in names:
        _check_unused(directory / name)
    for name in names:
        shutil.rmtree(directory / name, ignore_errors=True)
    ports = free_ports(2 * replicas if port else 3 * replicas)
    clients = list(range(port, port + replicas)) if port else ports[2 * replicas :]
    cluster = f"local-{secrets.token_hex(4)}"
    configs = []
    for i, name in enumerate(names):
        folder = directory / name
        make_directories(folder)
        listing: dict[str, Any] = {
            "cluster": cluster,
            "node": name,
            "protocol": name_of(protocol),
            "machine": machine,
            "directory": "storage",
            "members": members,
            "thrifty_s": 0.0 if spares or meant.keys() & QUORUMS else THRIFTY_S,
            "parameters": _nearby(protocol, meant, members),
            "nodes": {n: f"127.0.0.1:{ports[j]}" for j, n in enumerate(names)},
            "listen": {
                "redis": f"127.0.0.1:{clients[i]}" if machine == "redis" else "",
                "admin": f"127.0.0.1:{ports[replicas + i]}",
            },
        }
        _write_toml(folder / "node.toml", listing)
        config = read(folder / "node.toml")
        Server(config).make_store()
        configs.append(config)
    _write_toml(plan, {"cluster": cluster, "protocol": configs[0].protocol, "machine": machine,
                       "replicas": members, "spares": spares, "ports": clients})  # fmt: skip
    return configs


def _check_unused(folder: Path) -> None:
    """Raise BadInput unless `folder` is missing, or holds only what an interrupted `make` left."""
    if not folder.exists():
        return
    storage, config = folder / "storage", folder / "node.toml"
    try:
        names = {path.name for path in folder.iterdir()} - {"node.toml.part"}
        if config.is_file() and str(read_toml(config, str(config)).get("cluster")).startswith(
            "local-"
        ):
            names.discard(config.name)
            if storage.is_dir() and not layout.foreign_file(storage):
                names.discard(storage.name)
    except OSError as error:
        raise BadInput(f"{folder}: {error.strerror}, expected a new or empty --dir") from None
    if names:
        raise BadInput(
            f"--dir {folder.parent}: holds {folder.name}/{min(names)} and no {PLAN}, expected a "
            "new or empty folder"
        )


def _write_toml(path: Path, values: dict[str, Any]) -> None:
    """Write a file atomically and durably: a cluster cannot restart without it."""
    replace(Disk(path.parent), path.name, toml(values).encode())


def _read_plan(directory: Path) -> Plan:
    """Raises BadInput."""
    path = directory / PLAN
    try:
        plan = msgspec.convert(read_toml(path, str(path)), Plan)
    except msgspec.ValidationError as error:
        raise BadInput(f"{path}: {error}, expected the file that concur up wrote") from None
    if len(plan.ports) not in (0, plan.replicas + plan.spares):
        raise BadInput(f"{path}: {len(plan.ports)} ports, expected one for each node")
    return plan


def _nearby(protocol: Protocol, meant: dict[str, Any], members: int) -> dict[str, Any]:
    """What is `meant`, and as much of NEARBY as the protocol has and goes with that."""
    parameters = meant
    for name, value in NEARBY.items():
        if name in type(protocol).parameters:
            with suppress(BadInput):
                more = {name: value} | parameters
                type(protocol)(**more).validate(members)
                parameters = more
    return parameters


def refuse_strange(directory: Path) -> None:
    """Raise BadInput if `directory` holds anything else than a cluster, whole or begun."""
    if directory.exists() and not directory.is_dir():
        raise BadInput(f"--dir {directory}: is a file, expected a folder")
    for path in directory.glob("*"):
        known = path.name in (LOCK, PLAN, f"{PLAN}.part", *layout.SYSTEM)
        if not known and not re.fullmatch(r"r[0-9]+", path.name):
            raise BadInput(f"--dir {directory}: holds {path.name}, expected a new or empty folder")


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Have `directory` for this process alone. Raises BadInput if another one has it."""
    refuse_strange(directory)
    try:
        make_directories(directory)
        file = (directory / LOCK).open("a")
    except OSError as error:
        raise BadInput(f"--dir {directory}: {error.strerror}, expected a folder to use") from None
    with file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise BadInput(f"--dir {directory}: another concur up runs there") from None
        yield


def found(
    directory: Path, protocol: Protocol, replicas: int, machine: str, port: int, spares: int
) -> list[NodeConfig]:
    """The cluster that was made in `directory`, if it is the one that is asked for."""
    if not protocol.tags.durable:
        raise BadInput(
            f"--dir {directory}: its nodes have stopped, and {protocol.label} kept what they knew "
            "in memory only, so nobody is left to recover it from; expected a new or empty folder"
        )
    plan = _read_plan(directory)
    names = [f"r{i + 1}" for i in range(plan.replicas + plan.spares)]
    for name, door in zip(names, plan.ports or free_ports(len(names)), strict=True):
        if not (directory / name / "node.toml").exists():
            redis = f"127.0.0.1:{door}" if plan.machine == "redis" else ""
            rewrite(directory / name, {"redis": redis, "admin": f"127.0.0.1:{free_ports(1)[0]}"})
    configs = [read(directory / name / "node.toml") for name in names]
    first = configs[0]
    for what, there, wanted in (
        ("replicas", plan.replicas, replicas),
        ("spares", plan.spares, spares),
        ("machine", first.machine, machine),
        ("protocol", first.protocol, name_of(protocol)),
    ):
        if there != wanted:
            raise BadInput(f"--dir {directory}: {what} {wanted}, but it was made with {there}")
    if port and first.listen.redis.rpartition(":")[2] != str(port):
        raise BadInput(
            f"--port {port}: the cluster in {directory} is at {first.listen.redis}, expected none"
        )
    return configs


def rewrite(folder: Path, listen: dict[str, str]) -> None:
    """Write the configuration of a node that lost it, by that of another one. Raises BadInput."""
    others = sorted(folder.parent.glob("r*/node.toml"))
    if not others:
        raise BadInput(f"--dir {folder.parent}: no node is left there, expected a new folder")
    shared = read_toml(others[0], str(others[0]))
    make_directories(folder)
    _write_toml(folder / "node.toml", shared | {"node": folder.name, "listen": listen})


def refuse_taken(config: NodeConfig) -> None:
    """Raise BadInput if somebody else listens where this node is to, and would answer for it."""
    for address in (config.listen.redis, config.listen.admin, config.nodes[config.node]):
        host, _, port = address.rpartition(":")
        try:
            if address:
                socket.create_server((host, int(port))).close()
        except OSError as error:
            raise cannot_listen(config.node, address, error) from None


def name_of(protocol: Protocol) -> str:
    """How a configuration names the class of `protocol`."""
    kind = type(protocol)
    if kind.__module__.startswith("concur.protocols."):
        return kind.name
    return f"{kind.__module__}:{kind.__qualname__}"


def free_ports(count: int) -> list[int]:
    """Ports that nobody uses now. Somebody may before we do: then a node says so and ends."""
    ports: list[int] = []
    for port in secrets.SystemRandom().sample(PORTS, len(PORTS)):
        if len(ports) == count:
            return ports
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
    raise BadInput(f"127.0.0.1: {len(ports)} free ports from {PORTS.start} on, expected {count}")


def toml(values: dict[str, Any]) -> str:
    """TOML of plain values and one level of tables; the standard library only reads it."""
    plain = [f"{k} = {_value(v)}" for k, v in values.items() if not isinstance(v, dict)]
    for name, table in values.items():
        if isinstance(table, dict):
            plain += ["", f"[{name}]", *(f"{k} = {_value(v)}" for k, v in table.items())]
    return "\n".join(plain) + "\n"


def _value(value: Any) -> str:
    return msgspec.json.encode(value).decode()  # scalars, strings and arrays look alike in both


class Cluster:
    """The processes of a local cluster."""

    def __init__(self, configs: Iterable[NodeConfig], say: Callable[[str], None]) -> None:
        self.configs = tuple(configs)
        self.processes: dict[str, asyncio.subprocess.Process] = {}
        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._say = say
        self._began = False
        self._stopping = False
        self._watching: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Raises BadInput if a port is taken."""
        for config in self.configs:
            refuse_taken(config)
        for config in self.configs:
            self._watching.append(asyncio.create_task(self._repeat_errors(config)))
            await self._spawn(config)
            self._watching.append(asyncio.create_task(self._watch(config)))

    async def _spawn(self, config: NodeConfig) -> None:
        folder = Path(config.base)
        if not (folder / "node.toml").exists():
            rewrite(folder, {"redis": config.listen.redis, "admin": config.listen.admin})
        with (folder / "log").open("ab") as output:
            self.processes[config.node] = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "concur.cli", "serve", "--while-stdin",
                "--config", str(folder / "node.toml"),
                stdin=asyncio.subprocess.PIPE,  # ends when we do, and then so do they
                stdout=output, stderr=output,
                start_new_session=True,  # Ctrl-C is for us, who then stop them
            )  # fmt: skip

    async def _repeat_errors(self, config: NodeConfig) -> None:
        """Say what a node logs as an error from now on: nobody looks there while all seems well."""
        path = Path(config.base) / "log"
        seen = path.stat().st_size if path.exists() else 0
        while True:
            await asyncio.sleep(LOOK_S)
            try:
                with path.open("rb") as file:
                    seen = file.seek(seen if seen <= path.stat().st_size else 0)
                    news = file.read()
            except OSError:
                seen, news = 0, b""
            seen += news.rfind(b"\n") + 1
            for words in re.findall(r" ERROR (.*)\n", news.decode("utf-8", "replace")):
                self._say(words)

    async def _watch(self, config: NodeConfig) -> None:
        """Start a node again when it ends; not if the cluster was never able to begin."""
        delay_s = RESTART_AFTER_S
        while True:
            process = self.processes[config.node]
            status = await process.wait()
            if self._stopping:
                return
            if status == CANNOT_BEGIN and not self._began:
                if not self.failed.done():
                    self.failed.set_result(_last_line(config))
                return
            if status == CANNOT_BEGIN:
                why = _last_line(config)
                self._say(f"{config.node} does not start: {why}; tried again in {delay_s:g} s")
                await asyncio.sleep(delay_s)
                delay_s = min(2 * delay_s, RESTART_AFTER_S_MAX)
            else:
                how = f"signal {-status}" if status < 0 else f"status {status}"
                why = f": {_last_line(config)}" if status > 0 else ""
                self._say(f"{config.node} ended ({how}{why}); it starts again")
                await asyncio.sleep(RESTART_AFTER_S)
                delay_s = RESTART_AFTER_S
            while not self._stopping:
                try:
                    await self._spawn(config)
                    break
                except (OSError, BadInput) as error:
                    self._say(
                        f"{config.node} does not start: {error}; tried again in {delay_s:g} s"
                    )
                    await asyncio.sleep(delay_s)
                    delay_s = min(2 * delay_s, RESTART_AFTER_S_MAX)
            if self._stopping:
                return

    async def ready(self) -> None:
        """Wait until every node answers a read, which takes a leader. Raises BadInput if one does
        not start, or none answers within READY_S_MAX."""
        everyone = asyncio.create_task(self._everyone_answers())
        either: list[asyncio.Future[Any]] = [everyone, self.failed]
        first = asyncio.FIRST_COMPLETED
        try:
            await asyncio.wait(either, timeout=READY_S_MAX, return_when=first)
            if self.failed.done():
                raise BadInput(self.failed.result())
            if not everyone.done():
                raise BadInput(
                    f"no answer within {READY_S_MAX:g} s; {self.configs[0].base}/log says why"
                )
            everyone.result()
            self._began = True
        finally:
            everyone.cancel()
            await asyncio.gather(everyone, return_exceptions=True)

    async def _everyone_answers(self) -> None:
        async with asyncio.TaskGroup() as group:
            for config in self.configs:
                group.create_task(answering(config.listen.redis))

    async def stop(self) -> None:
        """Ask all to end, and insist after a while."""
        self._stopping = True
        for process in self.processes.values():
            if process.returncode is None:
                process.terminate()
        waiting = [process.wait() for process in self.processes.values()]
        try:
            await asyncio.wait_for(asyncio.gather(*waiting), STOP_S_MAX)
        except TimeoutError:
            for process in self.processes.values():
                if process.returncode is None:
                    process.kill()
                    await process.wait()
        for task in self._watching:
            task.cancel()
        await asyncio.gather(*self._watching, return_exceptions=True)


def _last_line(config: NodeConfig) -> str:
    """What a node said before it ended."""
    path = Path(config.base) / "log"
    try:
        with path.open("rb") as file:
            file.seek(max(path.stat().st_size - LAST_BYTES, 0))
            lines = file.read().decode("utf-8", "replace").splitlines()
    except OSError:
        lines = []
    return lines[-1].removeprefix("concur: ") if lines else f"{config.node} said nothing"


async def answering(address: str) -> None:
    """Return once a node that speaks RESP at `address` has answered a read."""
    host, _, port = address.rpartition(":")
    while True:
        try:
            reader, writer = await asyncio.open_connection(host, int(port))
        except OSError:
            await asyncio.sleep(0.05)
            continue
        try:
            writer.write(b"*2\r\n$3\r\nGET\r\n$1\r\n-\r\n")
            answer = await reader.readline()
            if answer.startswith(b"$"):
                return
        except OSError:
            pass
        finally:
            writer.close()
        await asyncio.sleep(0.05)
