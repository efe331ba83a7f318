"""Call the methods of replicated objects through a `Connection`."""

import builtins
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from typing import Any

from concur.embedded.connection import Connection
from concur.embedded.objects import execution, stored
from concur.embedded.objects.caller import Route
from concur.embedded.objects.classes import NAME_LENGTH_MAX, Code, versions_of
from concur.embedded.objects.refusals import refusal
from concur.embedded.objects.requests import UPGRADE, VALUE_BYTES_MAX, Mode
from concur.embedded.objects.schema import Schema
from concur.embedded.objects.shapes import ANY, Unfit
from concur.embedded.objects.state import Result
from concur.errors import BadInput, ConcurError, DefiniteError, between, whole


class ReplicaTraceback(Exception):
    """The cause of a method's error in the caller: where the method raised it."""


class Objects:
    """A node's access to the cluster's objects. `objects` has the classes that it knows."""

    def __init__(self, connection: Connection, objects: Mapping[str, type] | None = None) -> None:
        self._connection = connection
        self._executor = execution.Executor(objects)
        self._routes: dict[str, Route] = {}

    def __getitem__(self, name: str) -> "AsyncObject":
        if not isinstance(name, str) or not 0 < len(name) <= NAME_LENGTH_MAX:
            raise BadInput(f"object {name!r}: expected a name of 1 to {NAME_LENGTH_MAX} characters")
        if name not in self._routes:
            self._routes[name] = Route(self._connection, name)
        return AsyncObject(self._connection, name, self._code(name), route=self._routes[name])

    async def start(self, replica: str | None, members: Sequence[str] = ()) -> None:
        """Announce the classes of `replica`, which is None in a program that holds no replica.

        Raises CodeMismatch if the replica cannot run one of the cluster's objects, and another
        DefiniteError if a new object awaits the announcements of other `members`; call it again.
        """
        if replica is not None:
            command = execution.ObjectAnnounce(replica, self._executor.releases, tuple(members))
            _unpack(await self._connection.propose(command), None)

    async def check(self, replica: str) -> None:
        """Raise CodeMismatch if `replica`, which has yet to join, could not run an object."""
        _unpack(
            await self._connection.read(execution.ObjectCheck(replica, self._executor.releases)),
            None,
        )

    async def upgrade(self, name: str, version: int, members: Sequence[str] = ()) -> None:
        """Switch the object `name` to the next `version`. Do nothing if it is at that version.

        Raises CodeMismatch unless all `members` (by default, all replicas that ever started) have
        announced the same code for it.
        """
        whole("version", version, 1, 1 << 31)
        arguments = stored.encode((version, tuple(members)))
        _unpack(await self[name]._route.call("command", UPGRADE, arguments, None), self._code(name))

    def _code(self, name: str) -> Code | None:
        return next(iter(self._executor.versions.get(name, {}).values()), None)


class AsyncObject:
    """A proxy for a replicated object, such as `node["bank"]`, with its commands and queries.

    A call returns a copy of the method's result. If the method raises, the call raises an exception
    of the same type that is also a `CommandRefused`. Any other `DefiniteError` also means that the
    call had no effect, and `IndefiniteError` that it may have had one.
    """

    __slots__ = ("_code", "_connection", "_local", "_name", "_route", "_timeout_s")

    def __init__(
        self,
        connection: Connection,
        name: str,
        code: Code | None,
        local: bool = False,
        timeout_s: float | None = None,
        route: Route | None = None,
    ) -> None:
        self._route = route or Route(connection, name)
        self._connection, self._name, self._code = connection, name, code
        self._local, self._timeout_s = local, timeout_s

    @property
    def local(self) -> "AsyncObject":
        """A proxy whose queries read one replica's state. It needs no quorum, and may be stale."""
        return AsyncObject(
            self._connection, self._name, self._code, True, self._timeout_s, self._route
        )

    def with_timeout(self, timeout_s: float) -> "AsyncObject":
        """Return a proxy whose calls give up after `timeout_s` seconds."""
        between("timeout_s", timeout_s, 0.001, 1e9)
        return AsyncObject(
            self._connection, self._name, self._code, self._local, timeout_s, self._route
        )

    def __getattr__(self, method: str) -> Callable[..., Coroutine[Any, Any, Any]]:
        if method.startswith("_"):
            raise AttributeError(method)
        code = self._code
        if code is not None and method in code.fields:
            raise AttributeError(f"{self._name}.{method} is a field; read it in a @concur.query")
        if code is not None and method not in code.methods:
            versions = versions_of({self._name: code.cls})[self._name].values()
            if not any(method in each.methods for each in versions):
                problem = (
                    f"{self._name}.{method}: no such command or query, expected one of "
                    f"{', '.join(code.methods)}"
                )
                raise refusal(AttributeError, "AttributeError", problem)
        # Without the class, a query goes through the log, which is just as linearizable.
        read_only = code is not None and method in code.methods and code.methods[method].read_only

        async def call(*args: Any, **kwargs: Any) -> Any:
            data = _encode_arguments(f"{self._name}.{method}()", args, kwargs)
            mode: Mode = "local" if self._local else "query" if read_only else "command"
            return _unpack(await self._route.call(mode, method, data, self._timeout_s), code)

        call.__name__ = call.__qualname__ = method
        return call

    def __dir__(self) -> list[str]:
        return [*(self._code.methods if self._code else ()), "local", "with_timeout"]

    def __repr__(self) -> str:
        return f"<replicated object {self._name!r}>"


_LENIENT = Schema(lenient=True)


def _encode_arguments(where: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    try:
        positional = tuple(_LENIENT.freeze_item(i, x, ANY, 0) for i, x in enumerate(args))
        data = stored.encode((positional, _LENIENT.freeze(kwargs)))
    except Unfit as error:
        raise refusal(TypeError, "TypeError", str(error.inside(f"{where}: arguments"))) from None
    if len(data) > VALUE_BYTES_MAX:
        problem = f"{where}: arguments of {len(data)} bytes, expected at most 4 MiB"
        raise refusal(ValueError, "ValueError", problem)
    return data


def _unpack(result: Result, code: Code | None) -> Any:
    """Return the value in `result`, or raise the error in it."""
    status, data = result
    schema = _LENIENT if code is None else replace(code.schema, lenient=True)
    value = schema.thaw(stored.decode(data))
    if status == execution.OK:
        return value
    if status == execution.MISMATCH:
        raise execution.CodeMismatch(value)
    if status == execution.PENDING:
        raise DefiniteError(value)
    names, message, attributes = value
    known = vars(builtins) | ({} if code is None else code.errors)
    kind = next((known[name] for name in names if _can_rebuild(known.get(name))), Exception)
    error = refusal(kind, names[0], message)
    for name, attribute in attributes:
        if name == "args":
            error.args = attribute
        elif name == "__traceback__" and attribute:
            error.__cause__ = ReplicaTraceback("\n".join(("most recent call last", *attribute)))
        elif not name.startswith("__"):
            vars(error)[name] = attribute
    raise error


def _can_rebuild(kind: Any) -> bool:
    """Return whether an error of this type can be raised without misleading asyncio or a caller."""
    special = (ConcurError, StopIteration, StopAsyncIteration, ExceptionGroup)
    return isinstance(kind, type) and issubclass(kind, Exception) and not issubclass(kind, special)
