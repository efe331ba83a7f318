"""`open`, and the database that it returns."""

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Self

import msgspec

from concur.errors import BadInput, between
from concur.honu.backup import backup
from concur.honu.directory import expand_home
from concur.honu.engines import Engine
from concur.honu.identity import new_replica
from concur.honu.maintenance import Maintenance, sweep_slice
from concur.honu.namespace import Namespace
from concur.honu.opening import open_store
from concur.honu.peers import (
    CatchUp,
    Peer,
    choose_cluster,
    forget_answer,
    list_peers,
    remove_member,
    replication_error,
    stored_cluster,
)
from concur.honu.policies import ByPrefix, Merge, Policies, Prefix
from concur.honu.positions import Positions
from concur.honu.store import Store
from concur.honu.watch import TIMEOUT_S_MAX
from concur.protocols.honu.records import Conflicts, Records, Retention

if TYPE_CHECKING:
    from concur.honu.replication.driver import Driver

PEER_TIMEOUT_S = 30.0


class Status(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a database, from `Database.status`.

    Attributes
    ----------
    path : str
        The directory.
    engine : str
        The engine's name.
    durable : bool
        Whether writes survive a power loss.
    name : str
        The site's name.
    replica : str
        The replica's id.
    position : int
        The position of the last change in the feed that watches read.
    conflicts : int
        How many conflicts this replica has resolved.
    tombstones_collected : int
        How many tombstones it has removed.
    maintenance_error : str or None
        Why background maintenance last failed, until it succeeds again.
    cluster : str or None
        The cluster's name, once the database has listened.
    address : str or None
        The address that it advertises, while it listens.
    peers : tuple of Peer
        The other sites, in the order of their addresses.
    bytes_sent, bytes_received : int
        The traffic with all peers since `open`, without the overhead of TCP and TLS.
    replication_error : str or None
        Why replication has failed, until it has recovered.
    cluster_id : str or None
        The cluster's random identity, once the site has exchanged with another.
    changes : int
        How many changes the feed has recorded.
    """

    path: str
    engine: str
    durable: bool
    name: str
    replica: str
    position: int
    conflicts: int
    tombstones_collected: int
    maintenance_error: str | None
    cluster: str | None
    address: str | None
    peers: tuple[Peer, ...]
    bytes_sent: int
    bytes_received: int
    replication_error: str | None
    cluster_id: str | None = None
    changes: int = 0


class Database(Namespace):
    """An open database, and its default namespace. `open` creates it, and has an example."""

    def __init__(
        self,
        store: Store,
        policies: Policies,
        maintenance: Maintenance | None,
        driver: "Driver | None" = None,
    ) -> None:
        super().__init__(store, policies, "")
        self._maintenance = maintenance
        self._driver = driver

    @property
    def address(self) -> str:
        """The address at which peers reach this site. Raises BadInput if it does not listen."""
        driver = self._require_driver()
        if driver.options.listen is None:
            raise BadInput(f"{self._store.path}: only dials, so it has no address; pass `listen`")
        return driver.network.address

    def _require_driver(self) -> "Driver":
        if self._driver is None:
            raise BadInput(
                f"{self._store.path}: does not replicate; open it with `listen` or `peers`"
            )
        return self._driver

    @property
    def replica(self) -> str:
        """This replica's id, which is random. It changes only in a copy, and by `rejoin`."""
        return self._store.settings.replica

    def namespace(self, name: str) -> Namespace:
        """Return the namespace `name`, whose keys are separate from those of all others."""
        return Namespace(self._store, self._policies, name)

    def status(self) -> Status:
        """Return the database's identity, its counters, and what it knows of its peers."""
        return self._store.read(self._status)

    def _status(self, records: Records) -> Status:
        store, driver, state = self._store, self._driver, records.state
        return Status(
            path=str(store.path),
            engine=store.engine_name,
            durable=store.durable,
            name=store.settings.region,
            replica=self.replica,
            position=Positions(records).of(records.head),
            changes=records.head,
            conflicts=state.conflicts,
            tombstones_collected=state.collected,
            maintenance_error=self._maintenance.error if self._maintenance else None,
            cluster=stored_cluster(records.table),
            address=self.address if driver and driver.options.listen else None,
            peers=list_peers(records, driver),
            bytes_sent=driver.network.counters["bytes sent"] if driver else 0,
            bytes_received=driver.network.counters["bytes received"] if driver else 0,
            replication_error=replication_error(records, driver),
            cluster_id=state.cluster or None,
        )

    def wait_for_peers(self, *addresses: str, timeout_s: float = PEER_TIMEOUT_S) -> None:
        """Wait until peers have stored all that this replica holds now, and it all that they hold.

        Call it before a new site's first write. Only the prefixes that both replicate count.

        Parameters
        ----------
        *addresses : str
            The peers to wait for. By default all in `status().peers` that were not removed, except
            that two dial-only sites do not wait for each other.
        timeout_s : float
            How long to wait.

        Raises
        ------
        PeerTimeout
            If a peer has not confirmed in time. The message gives the reason, if it is known.
        BadInput
            If the database does not replicate.
        """
        waiting = self._catch_up(addresses, timeout_s)
        if not self._store.wait(waiting.done, timeout_s):
            raise waiting.timeout(timeout_s)

    def _catch_up(self, addresses: Sequence[str], timeout_s: float) -> CatchUp:
        between("timeout_s", timeout_s, 0, TIMEOUT_S_MAX)
        return CatchUp(self._store, self._require_driver(), addresses)

    def remove_member(self, replica: str) -> None:
        """Remove another replica from the cluster for good. The removal spreads to all sites.

        Tombstones no longer wait for it, and its writes that no other site has stay with it
        unless it calls `rejoin`. The removal is void if this replica turns out to be removed.

        Parameters
        ----------
        replica : str
            Its id, from `status().peers`.

        Raises
        ------
        BadInput
            If `replica` is not another member.
        """
        self._store.write(lambda records: remove_member(records, self._driver, replica))
        if self._driver is not None:
            self._driver.hurry(*[p.address for p in self.status().peers if p.state == "alive"])

    def accept_peer(self, address: str) -> None:
        """Let the next site that answers at `address` join, although another has answered there.

        Call it when the two refuse each other as different clusters, after the site at `address`
        was replaced. Their data is merged. The database need not be replicating at the time.

        Parameters
        ----------
        address : str
            An address that this site has, or has had, in `peers`.

        Raises
        ------
        BadInput
            If `address` is not such an address.
        """
        forgotten = self._store.write(lambda records: forget_answer(records, self._driver, address))
        if self._driver is not None:
            self._driver.hurry(forgotten)

    def rejoin(self) -> None:
        """Join the cluster again after a removal, as a new member that keeps all its data.

        The other sites receive the writes that they lack. Keys that they have deleted stay deleted.

        Raises
        ------
        BadInput
            If this replica was not removed, or has not heard of it.
        """

        def work(records: Records) -> None:
            if not records.is_removed():
                raise BadInput(
                    f"replica {self.replica}: is a member, expected a removed one; if another site "
                    "has removed it, connect to a peer first, so that it hears of that"
                )
            records.begin_member(new_replica())

        self._store.change_identity(work)
        if self._driver is not None:
            self._driver.restart()

    def maintain(self) -> None:
        """Apply retention and collect tombstones now. Other writers proceed in between."""
        for _ in range(2):  # the first pass may only finish a sweep that had already begun
            while sweep_slice(self._store, self._driver.bounds if self._driver else list):
                pass

    def backup(self, path: str | os.PathLike[str]) -> None:
        """Copy one consistent state of the database to `path`, and sync it. `open` opens the copy.

        It has every write that was acknowledged before the call. Other writes go on meanwhile.
        A backup prunes nothing until it is written to or replicates. An unfinished one never opens.

        Parameters
        ----------
        path : str or path
            A new or empty directory outside the database.

        Raises
        ------
        BadInput
            If `path` holds anything, or is inside the database.
        StorageError
            If the copy fails, for example on a full disk. The partial copy is removed.

        Examples
        --------
        >>> import tempfile
        >>> with tempfile.TemporaryDirectory() as path, open(f"{path}/data") as db:
        ...     ticket = db.put("users/ann", b"admin")
        ...     db.backup(f"{path}/monday")
        ...     with open(f"{path}/monday") as restored:
        ...         restored.get("users/ann")
        b'admin'
        """
        backup(self._store, path)

    def close(self) -> None:
        """Stop all background work, end the watches, and release the directory.

        Closing twice is harmless. A database that is still open when the program exits is closed
        then.
        """
        self._store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __repr__(self) -> str:
        store = self._store
        return f"<Database {store.path} ({'closed' if store.closed else store.engine_name})>"


def open(
    path: str | os.PathLike[str],
    *,
    name: str | None = None,
    engine: str | type[Engine] | None = None,
    durable: bool = True,
    retention: ByPrefix[Retention | str] | None = None,
    conflicts: ByPrefix[Conflicts | str] | None = None,
    merge: ByPrefix[Merge] | None = None,
    reconfigure: bool = False,
    maintenance_interval_s: float | None = 60.0,
    prefixes: list[Prefix] | None = None,
    listen: str | None = None,
    peers: Sequence[str] | None = None,
    advertise: str | None = None,
    cluster: str | None = None,
    tls: Sequence[str | os.PathLike[str]] | None = None,
    insecure: bool = False,
    interval_s: float | None = None,
    strategy: str | None = None,
    reward: str | None = None,
    read_only: bool = False,
) -> Database:
    """Open the database in the directory `path`, or create one.

    `retention`, `conflicts` and `merge` each take one value for every key, or a mapping from
    prefixes to values, in which the longest match applies. A prefix is a string in the default
    namespace, a `(namespace, prefix)` pair, or None for every key. The name and the policies are
    stored, and apply whenever their options are left out.

    With `listen` or `peers`, a background thread replicates the database. The options after them
    require one of the two.

    Parameters
    ----------
    path : str or path
        A database's directory, an empty one, or one to create. A leading `~` is expanded, unless a
        directory has that name.
    name : str, optional
        The name of this site, which each version written here records as its `region`. Sites in
        one region may share it.
    engine : {"sqlite", "lmdb", "rocksdb", "leveldb"} or Engine subclass, optional
        The storage engine. By default the directory's own, or sqlite for a new one.
    durable : bool
        Whether each write is synced before it returns. If false, writes survive a crash of the
        program, but a power loss may undo the last ones. A database that listens must be durable.
    retention : Retention, str or mapping, optional
        Which old versions to keep. A new database keeps all.
    conflicts : Conflicts, str or mapping, optional
        What happens to concurrent writes. In a new database the latest wins.
    merge : callable or mapping, optional
        A function from the list of a key's concurrent values to one value. It must be
        deterministic, and must not use the database. Its prefix keeps siblings.
    reconfigure : bool
        Allow the name, the policies and the cluster to replace the stored ones, and a site to
        keep its id in a directory that it was moved to. A copy in a new place that gets a new
        name becomes a new member.
    maintenance_interval_s : float or None
        The pause between background sweeps, which apply retention and collect tombstones. With
        None there are no sweeps; call `Database.maintain` instead.
    prefixes : list, optional
        The prefixes that the database holds and replicates; by default all. They are fixed when it
        is created, and a write outside them is bad input.
    listen : str, optional
        The `host:port` at which to accept peers. Port 0 picks a free one; see `Database.address`.
    peers : list of str, optional
        Addresses of other sites, as they advertise them. One is enough to learn all. Without
        `listen` the site only dials, as a machine behind NAT must.
    advertise : str, optional
        The address at which peers reach this site, if that is not `listen`.
    cluster : str, optional
        Only sites with the same cluster name connect. It is stored, and is "default" at first.
    tls : tuple of three paths, optional
        The PEM files of this site's certificate, its key, and the cluster's authority.
    insecure : bool
        Allow addresses beyond loopback without `tls`.
    interval_s : float, optional
        The pause between the exchanges that this site begins; by default 0.125.
    strategy : {"thompson", "uniform", "epsilon-greedy", "annealing", "ucb"}, optional
        How the site picks the peer of each exchange; by default the first.
    reward : {"paper", "priced"}, optional
        What the bandit values; by default the first. "priced" also charges for the bytes exchanged
        with sites of another name.
    read_only : bool
        Change no file, and refuse writes with BadInput. Use it to inspect a backup.

    Raises
    ------
    Locked
        If the directory is already open.
    BadInput
        If an option is invalid or contradicts the stored one, or the directory holds other files or
        a newer format, or `listen` is in use.
    StorageError
        If the directory cannot be read or written, or mixes the files of two copies.

    Examples
    --------
    >>> import tempfile
    >>> with tempfile.TemporaryDirectory() as path, open(path) as db:
    ...     ticket = db.put("users/ann", b"guest")
    ...     ticket = db.put("users/ann", b"admin")
    ...     db.get("users/ann"), [revision.value for revision in db.history("users/ann")]
    (b'admin', [b'admin', b'guest'])

    >>> with (
    ...     tempfile.TemporaryDirectory() as path,
    ...     open(f"{path}/a", listen="127.0.0.1:0") as paris,
    ...     open(f"{path}/b", listen="127.0.0.1:0", peers=[paris.address]) as tokyo,
    ... ):
    ...     tokyo.get("users/ann", ticket=paris.put("users/ann", b"admin"), timeout_s=60)
    b'admin'
    """
    if not isinstance(path, str | os.PathLike) or not str(path) or "\0" in str(path):
        raise BadInput(f"path: {path!r}, expected a directory")
    for option, flag in dict(durable=durable, reconfigure=reconfigure, read_only=read_only).items():
        if not isinstance(flag, bool):
            raise BadInput(f"{option}: {flag!r}, expected True or False")
    if maintenance_interval_s is not None:
        between("maintenance_interval_s", maintenance_interval_s, 0.001, 1e9)
    policies = Policies(name, retention, conflicts, merge, reconfigure, prefixes)
    replication: dict[str, Any] = {
        "peers": peers, "advertise": advertise, "cluster": cluster, "tls": tls,
        "insecure": None if insecure is False else insecure,
        "interval_s": interval_s, "strategy": strategy, "reward": reward,
    }  # fmt: skip
    replication = {option: value for option, value in replication.items() if value is not None}
    replicates = listen is not None or bool(peers)
    if read_only:
        if replicates:
            raise BadInput("read_only: True, but `listen` and `peers` would change the database")
        maintenance_interval_s = None
    if not replicates and replication:
        raise BadInput(
            f"{min(replication)}: has no effect without `listen` or an address in `peers`"
        )
    if replicates:
        if not durable:
            # A power loss would undo what the site has confirmed to its peers.
            raise BadInput("durable: False, but a database that replicates must sync its writes")
        from concur.honu.replication.driver import Driver
        from concur.honu.replication.options import Options

        options = Options(listen, **replication)
    store = open_store(
        expand_home(path).absolute(), engine, durable, policies.settings_for, read_only
    )
    try:
        if replicates:
            chosen = store.read(lambda records: choose_cluster(records.table, cluster, reconfigure))
            driver = Driver(store, options, chosen, maintenance_interval_s, reconfigure)
            return Database(store, policies, None, driver)
        maintenance = Maintenance(store, maintenance_interval_s) if maintenance_interval_s else None
        return Database(store, policies, maintenance)
    except BaseException:
        store.close()
        raise
