"""Redis commands that the gateway answers itself: connection, transaction and server commands.

A handler takes the connection and the arguments. It returns the reply, or b"" if it has queued the
reply itself, and raises `CommandError` for an invalid request.
"""

import fnmatch
import hmac
from collections.abc import Callable
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING

import msgspec

import concur
from concur.serve.redis.commands import (
    COMMANDS,
    SYNTAX,
    CommandError,
    CommandSpec,
    parse_int,
    wrong_arity,
)
from concur.serve.redis.resp import NIL, OK, array, bulk, error, integer, mapping, simple, text

if TYPE_CHECKING:
    from concur.serve.redis.connection import RespConnection

VERSION = "7.0.0"
"""The Redis version that is reported to clients, some of which select commands by it."""

ROLE = "master"
"""The role that every node reports, leader or not. In Redis a master is a node that accepts writes,
and role-aware clients write to no other.
"""

WRONG_PASSWORD = "WRONGPASS invalid username-password pair or user is disabled."
NAME_LENGTH_MAX = 256
CONFIG_PATTERNS_MAX = 32
"""Maximum number of patterns in one CONFIG GET. Each has to be compiled."""

Answer = Callable[["RespConnection", list[bytes]], bytes]


class LocalCommand(msgspec.Struct, frozen=True):
    """A Redis command that does not reach the state machine.

    `before_auth` allows it on an unauthenticated connection. `immediate` makes it run, or fail, at
    once inside a transaction instead of being queued. `slow` gives other connections a turn before
    this connection's next request.
    """

    name: str
    arity: int
    handle: Answer
    summary: str
    before_auth: bool = False
    immediate: bool = False
    slow: bool = False


# --- connections ---------------------------------------------------------------------------------


def _ping(conn: "RespConnection", args: list[bytes]) -> bytes:
    if len(args) > 2:
        raise CommandError(wrong_arity(args[0]))
    return bulk(args[1]) if len(args) == 2 else b"+PONG\r\n"


def _echo(conn: "RespConnection", args: list[bytes]) -> bytes:
    return bulk(args[1])


def _auth(conn: "RespConnection", args: list[bytes]) -> bytes:
    if len(args) > 3:
        raise CommandError(SYNTAX)
    _reject_in_transaction(conn, args)
    if conn.gateway.password is None and len(args) == 2:
        raise CommandError(
            "ERR AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?"
        )
    _log_in(conn, args[1] if len(args) == 3 else b"default", args[-1])
    return OK


def _log_in(conn: "RespConnection", user: bytes, password: bytes) -> None:
    """Authenticate the connection, comparing user and password in constant time."""
    expected = conn.gateway.password
    right = hmac.compare_digest(user, b"default")
    if expected is not None:
        right &= hmac.compare_digest(
            password,
            expected.encode("utf-8", "surrogateescape"),  # the bytes of the password file
        )
    if not right:
        raise CommandError(WRONG_PASSWORD)
    conn.authenticate()


def _hello(conn: "RespConnection", args: list[bytes]) -> bytes:
    protocol = conn.protocol
    name = None
    words = iter(args[1:])
    version = next(words, None)
    if version is not None:
        if not version.isdigit():
            raise CommandError("ERR Protocol version is not an integer or out of range")
        if version not in (b"2", b"3"):
            raise CommandError("NOPROTO unsupported protocol version")
        protocol = int(version) - 2
    _reject_in_transaction(conn, args)
    for word in words:
        option = word.upper()
        values = list(islice(words, 2 if option == b"AUTH" else 1))
        if option == b"AUTH" and len(values) == 2:
            _log_in(conn, *values)
        elif option == b"SETNAME" and values:
            name = values[0]
        else:
            raise CommandError(f"ERR Syntax error in HELLO option '{_printable(word)}'")
    if not conn.authenticated:
        raise CommandError(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the "
            "HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and "
            "select the RESP protocol version at the same time"
        )
    if name is not None:
        _set_name(conn, name)
    conn.protocol = protocol
    pairs = [
        text("server"), text("redis"),
        text("version"), text(VERSION),
        text("proto"), integer(protocol + 2),
        text("id"), integer(conn.id),
        text("mode"), text("standalone"),
        text("role"), text(ROLE),
        text("modules"), array([]),
    ]  # fmt: skip
    return mapping(protocol, pairs)


def _client(conn: "RespConnection", args: list[bytes]) -> bytes:
    word = args[1].upper()
    if word == b"SETNAME" and len(args) == 3:
        _set_name(conn, args[2])
        return OK
    if word == b"GETNAME" and len(args) == 2:
        return bulk(conn.name) if conn.name else NIL[conn.protocol]
    if word == b"SETINFO" and len(args) == 4:
        return OK
    if word == b"ID" and len(args) == 2:
        return integer(conn.id)
    if word == b"INFO" and len(args) == 2:
        return text(f"id={conn.id} name={_printable(conn.name)} db=0 resp={conn.protocol + 2}\n")
    raise _unknown_subcommand(args)


def _set_name(conn: "RespConnection", name: bytes) -> None:
    if any(byte < 33 or byte > 126 for byte in name):
        raise CommandError(
            "ERR Client names cannot contain spaces, newlines or special characters."
        )
    if len(name) > NAME_LENGTH_MAX:
        raise CommandError(f"ERR Client names cannot be longer than {NAME_LENGTH_MAX} characters.")
    conn.name = name


def _select(conn: "RespConnection", args: list[bytes]) -> bytes:
    if parse_int(args[1]) != 0:
        raise CommandError("ERR DB index is out of range")
    return OK


def _quit(conn: "RespConnection", args: list[bytes]) -> bytes:
    conn.add_reply(OK)
    conn.closing = True
    return b""


def _reset(conn: "RespConnection", args: list[bytes]) -> bytes:
    conn.reset()
    return b"+RESET\r\n"


# --- transactions --------------------------------------------------------------------------------


def _multi(conn: "RespConnection", args: list[bytes]) -> bytes:
    if conn.transaction is not None:  # as in Redis, this error does not abort the transaction
        return error("ERR MULTI calls can not be nested")
    conn.begin()
    return OK


def _exec(conn: "RespConnection", args: list[bytes]) -> bytes:
    if conn.transaction is None:
        raise CommandError("ERR EXEC without MULTI")
    conn.execute()
    return b""


def _discard(conn: "RespConnection", args: list[bytes]) -> bytes:
    if conn.transaction is None:
        raise CommandError("ERR DISCARD without MULTI")
    conn.transaction = None
    return OK


def _watch(conn: "RespConnection", args: list[bytes]) -> bytes:
    raise CommandError("ERR WATCH is not supported: use CAS for compare-and-set")


def _unwatch(conn: "RespConnection", args: list[bytes]) -> bytes:
    return OK


def _reject_in_transaction(conn: "RespConnection", args: list[bytes]) -> None:
    if conn.transaction is not None:
        raise CommandError(f"ERR {_printable(args[0]).upper()} is not allowed in a transaction")


# --- about the server ----------------------------------------------------------------------------


def _info(conn: "RespConnection", args: list[bytes]) -> bytes:
    gateway = conn.gateway
    sections = {
        "server": {
            "redis_version": VERSION, "redis_mode": "standalone",
            "concur_version": concur.__version__,
        },
        "clients": {
            "connected_clients": str(len(gateway.connections)),
            "maxclients": str(gateway.limits.connections_max),
            "clients_held_bytes": str(gateway.held),
        },
        "stats": {f"total_{name}": str(count) for name, count in gateway.counters.items()},
        "replication": {"role": ROLE},
        "concur": gateway.info(),
    }  # fmt: skip
    selected = {_printable(word).lower() for word in args[1:]} - {"all", "default", "everything"}
    lines = []
    for name, fields in sections.items():
        if not selected or name in selected:
            lines.append(f"# {name.capitalize()}\r\n")
            lines += [f"{key}:{value}\r\n" for key, value in fields.items()]
            lines.append("\r\n")
    return text("".join(lines))


def _role(conn: "RespConnection", args: list[bytes]) -> bytes:
    return array([text(ROLE), integer(0), array([])])


def _config(conn: "RespConnection", args: list[bytes]) -> bytes:
    if args[1].upper() != b"GET" or len(args) < 3:
        raise _unknown_subcommand(args)
    settings = {
        "maxclients": str(conn.gateway.limits.connections_max),
        "proto-max-bulk-len": str(conn.gateway.limits.request.bulk_bytes_max),
        "save": "",
        "appendonly": "yes",
        "appendfsync": "always",
        "databases": "1",
    }
    if len(args) > CONFIG_PATTERNS_MAX + 2:
        raise CommandError(f"ERR CONFIG GET of more than {CONFIG_PATTERNS_MAX} patterns")
    patterns = [_printable(pattern).lower() for pattern in args[2:]]
    found: list[bytes] = []
    for name, value in settings.items():
        if any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns):
            found += [text(name), text(value)]
    return mapping(conn.protocol, found)


def _command(conn: "RespConnection", args: list[bytes]) -> bytes:
    word = args[1].upper() if len(args) > 1 else b""
    if word == b"COUNT":
        return integer(len(ENTRIES))
    if word == b"DOCS":
        chosen = [_entry(name) for name in args[2:]] if len(args) > 2 else list(ENTRIES)
        pairs = [part for entry in chosen if entry for part in _command_docs(entry, conn.protocol)]
        return mapping(conn.protocol, pairs)
    if word == b"LIST":
        return array([text(entry.name) for entry in ENTRIES])
    if word == b"INFO":
        return array([_command_info(_entry(name), conn.protocol) for name in args[2:]])
    if word:
        raise _unknown_subcommand(args)
    return array([_command_info(entry, conn.protocol) for entry in ENTRIES])


def _entry(name: bytes) -> "CommandSpec | LocalCommand | None":
    return TABLE.get(name.upper())


@cache
def _command_docs(entry: "CommandSpec | LocalCommand", protocol: int) -> tuple[bytes, bytes]:
    return text(entry.name), mapping(protocol, [text("summary"), text(entry.summary)])


@cache  # clients may request these any number of times
def _command_info(entry: "CommandSpec | LocalCommand | None", protocol: int) -> bytes:
    if entry is None:
        return (b"*-1\r\n", NIL[1])[protocol]
    keys, flags = (0, 0, 0), []
    if isinstance(entry, CommandSpec):
        keys, flags = entry.keys, [simple("write" if entry.writes else "readonly")]
    # redis-py expects four more fields: ACL categories, tips, key specifications and subcommands.
    nothing = [array([])] * 4
    return array(
        [text(entry.name), integer(entry.arity), array(flags), *map(integer, keys), *nothing]
    )


def _unknown_subcommand(args: list[bytes]) -> CommandError:
    return CommandError(
        f"ERR unknown subcommand or wrong number of arguments for '{_printable(args[1])}'. "
        f"See docs/redis.md for the supported forms of {_printable(args[0]).upper()}."
    )


def _printable(word: bytes) -> str:
    return word[:128].decode("utf-8", "replace")


LOCAL_COMMANDS = (
    LocalCommand("ping", -1, _ping, "check the connection"),
    LocalCommand("echo", 2, _echo, "return the argument"),
    LocalCommand("auth", -2, _auth, "authenticate", before_auth=True),
    LocalCommand("hello", -1, _hello, "choose RESP2 or RESP3", before_auth=True),
    LocalCommand("client", -2, _client, "get or set the connection's name and id"),
    LocalCommand("select", 2, _select, "select database 0, the only one"),
    LocalCommand("quit", -1, _quit, "close the connection", before_auth=True, immediate=True),
    LocalCommand("reset", 1, _reset, "reset the connection", before_auth=True, immediate=True),
    LocalCommand("multi", 1, _multi, "begin a transaction", immediate=True),
    LocalCommand("exec", 1, _exec, "execute a transaction", immediate=True),
    LocalCommand("discard", 1, _discard, "discard a transaction", immediate=True),
    LocalCommand("watch", -2, _watch, "not supported: use cas", immediate=True),
    LocalCommand("unwatch", 1, _unwatch, "no effect", immediate=True),
    LocalCommand("role", 1, _role, "get the role: always master"),
    LocalCommand("info", -1, _info, "get server information", slow=True),
    LocalCommand("config", -2, _config, "get a few settings", slow=True),
    LocalCommand("command", -1, _command, "describe the supported commands", slow=True),
)

ENTRIES: tuple[CommandSpec | LocalCommand, ...] = (*COMMANDS, *LOCAL_COMMANDS)
TABLE: dict[bytes, CommandSpec | LocalCommand] = {
    word.encode(): entry for entry in ENTRIES for word in (entry.name, entry.name.upper())
}
"""Commands by upper-case and lower-case name. A mixed-case name needs a second lookup."""
