"""Take a backup of a running node, without pausing it.

The node first proves that it has executed every write that was acknowledged before the request. A
forked child then encodes the state, as it does for a snapshot.
"""

import asyncio
from pathlib import Path
from typing import Any, BinaryIO, Protocol

from concur.effects import Ok
from concur.errors import DefiniteError
from concur.serve.backup import file as files
from concur.serve.backup.file import Backup, Header
from concur.serve.backup.seed import check_protocol
from concur.serve.interfaces import Monitored
from concur.serve.members.description import Description
from concur.serve.ops.readiness import Readiness
from concur.serve.replica.divergence import Divergence
from concur.serve.storage import layout
from concur.serve.storage.identity import Identity
from concur.serve.storage.snapshots import Job, Output, Saver
from concur.serve.system.environment import env

CATCH_UP_S_MAX = 10.0
POLL_S = 0.01


class Source(Monitored, Protocol):
    """A group from which a backup is taken."""

    identity: Identity
    divergence: Divergence

    def describe(self) -> Description: ...


async def write_backup(server: Source, path: Path, *, overwrite: bool = False) -> Backup:
    """Write a backup of the cluster of `server` to `path`, on this machine.

    Raises
    ------
    BadInput
        If `path` exists or cannot be written, or the protocol has no replicated log.
    DefiniteError
        If the node cannot take a backup now, for example without a quorum.
    """
    files.check_target(path, overwrite, "choose another name, or pass overwrite=True")
    source = await open_backup(server)

    def copy() -> Backup:
        with source:
            return files.save(files.pieces_of(source), path, overwrite)

    backup: Backup = await env.in_thread(copy)
    return backup


async def open_backup(server: Source) -> BinaryIO:
    """Return a new backup as an open file without a name. Raises as `write_backup` does."""
    check_protocol(server.protocol, "backed up")
    if server.shards is not None:
        from concur.serve.shards import backup  # other nodes need not load the client

        return await backup.open_backup(server, server.describe)
    config, readiness = server.config, Readiness(server)
    if not server.gets_log:
        raise DefiniteError(f"{config.node} is not a member, and has no current state; ask another")
    try:
        async with asyncio.timeout(CATCH_UP_S_MAX):
            while not await _catch_up(server, readiness):
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        why = await readiness.why_not() or "it is behind the others"
        raise DefiniteError(
            f"{config.node} cannot confirm that its state is current: {why}"
        ) from None
    if why := server.divergence.why_disputed():
        raise DefiniteError(f"{config.node} takes no backup: {why}; see concur status")
    header = Header(
        cluster=server.identity.cluster, cluster_id=server.cluster_id, node=config.node,
        protocol=config.protocol, machine=config.machine, executed=server.committed.executed,
        other_groups=tuple(config.groups), nodes=server.nodes,
        followers=server.directory.book.added,
    )  # fmt: skip
    disk, name = server.store.disk, layout.OUTGOING + env.token(4)
    state = server.committed.machine_state

    def encode(out: Output) -> None:
        out.write(files.contents(header, server.machine, state))

    def check(written: str) -> None:
        files.verify(disk.directory / written).check(server.machine)

    saver = Saver(disk)
    try:
        saver.save(Job(name, encode, check, lambda: None))  # forks before the state can change
        while not saver.completed():
            if saver.error:
                raise DefiniteError(f"{config.node} cannot write a backup in {disk}: {saver.error}")
            await asyncio.sleep(POLL_S)
        return (disk.directory / name).open("rb")
    finally:
        saver.close()
        disk.discard((name, f"{name}.part"))


async def _catch_up(server: Source, readiness: Readiness) -> bool:
    """Wait until the replica has executed all that was acknowledged. Return False to try again.

    The first probe is ordered after those commands, even in a partial order, because it conflicts
    with everything. Any command that its session submits afterwards is ordered after the probe, and
    shows in the replica's session table. The second probe ensures that there is one.
    """
    client: Any = server.host.slots[server.client].node
    if type(await asyncio.shield(readiness.send_probe())) is not Ok:
        return False
    name, seq = client.session, client.last_seq
    if type(await asyncio.shield(readiness.send_probe())) is not Ok:
        return False
    while client.session == name:
        session = server.committed.sessions.table.get(name)
        if session is not None and session.results and session.results[0][0] > seq:
            return True
        await asyncio.sleep(POLL_S)
    return False
