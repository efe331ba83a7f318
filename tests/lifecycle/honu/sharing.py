"""Several processes on one site, in one thread: a guest's request is a call to the owner."""

from contextlib import suppress

from msgspec import msgpack

from concur import honu
from concur.errors import ConcurError
from concur.honu.rebuild import rows_of
from concur.honu.sharing import channel, guest, owner
from concur.honu.tail import Damaged


class Broken(Exception):
    """A call at `site` has raised a StorageError that is not confined to some keys."""

    def __init__(self, site, error):
        super().__init__(f"{site}: {error}")
        self.site = site


class Process:
    """A `Database` whose methods run on the machine of `site`."""

    def __init__(self, system, site, database, replicates=False, read_only=False):
        self.system, self.site, self.database = system, site, database
        self.replicates, self.read_only = replicates, read_only

    def __getattr__(self, name):
        found = self._call(getattr, self.database, name)
        if callable(found):
            return vars(self).setdefault(name, lambda *a, **k: self._call(found, *a, **k))
        return found

    def _call(self, function, *arguments, **options):
        outer = self.system.switch(self.site.machine)
        try:
            return function(*arguments, **options)
        except honu.StorageError as error:
            if isinstance(error, Damaged) or not self.site.disk.flips:
                raise
            raise Broken(self.site, error) from error
        finally:
            self.system.switch(outer)

    def iter(self):
        return self._call(lambda: list(self.database.iter()))

    def give_way(self):
        """Leave the engine to a higher rank that waits for it. The next call attaches again."""
        if self.store and getattr(handle := self.database._store, "_must_give_way", False):
            self._call(handle._detach, self.store)

    @property
    def store(self):
        """The `Store` that it has open, if any."""
        found = self.database._store
        return (getattr(found, "_attached", [found]) or [None])[0]


class Owner(owner.Owner):
    """Has no listener, and its thread ends at once. It is in `owners` while its store is open."""

    def __init__(self, owners, services, *arguments):
        super().__init__(services, *arguments)
        self.services, self.store = services, services.store
        owners[self.store.path] = self
        self.store.services.callback(owners.pop, self.store.path)

    def _listen(self):
        pass

    def _run(self):
        pass


class Connection:
    """Takes the place of a socket to the present owner of `path`."""

    def __init__(self, owners, path, timeout_s):
        if path not in owners:
            raise channel.OwnerGone(f"{path}: no process answers for it")
        self.owner = owners[path]

    def close(self):
        if self in (writers := self.owner._writers):
            writers.remove(self)
            with suppress(ConcurError):
                self.owner.store.share(lambda: bool(writers))


class Guest(guest.Guest):
    def require_owner(self):
        if self._presence.owner.store.closed:
            raise self._gone()

    def rows(self):
        self.require_owner()
        store = self._presence.owner.store
        return iter(store.view(lambda view: [view.last_position(), *rows_of(view)]))

    def _ask(self, connection, *request):
        self.require_owner()
        answer = connection.owner._answer(connection, *msgpack.decode(msgpack.encode(request)))
        return msgpack.decode(msgpack.encode(answer))
