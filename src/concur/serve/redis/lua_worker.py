"""The child process of `concur.serve.redis.lua`: it runs scripts in the sandbox of `sandbox.lua`.

Its arguments are the limits on instructions, bytes and CPU seconds. Messages on the standard
streams are MessagePack with a four-byte length. The parent sends a script. The child sends any
number of ("call", arguments), each answered by a RESP2 reply and whether the limits on instructions
and time start again, and then ("done", reply), ("invalid", reply) if the script does not compile,
or ("aborted", reason) before it exits.
"""

import hashlib
import json
import math
import operator
import os
import resource
import signal
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from lupa import lua51
from msgspec import msgpack

OVERHEAD_BYTES = 256 << 20
"""Memory that the process may use for Python, besides a multiple of the limit for Lua."""

HEADROOM = 3
"""The multiple of the limit at which an allocation fails. Lua 5.1 does not collect garbage first,
so this leaves room for garbage and one operation; `sandbox.lua` limits what a script holds.
"""

CACHED_MAX, CACHED_BYTES_MAX = 128, 256 << 10
"""The number of scripts whose bytecode is kept, and the size of each."""

MORE_ESCAPES = str.maketrans({"/": "\\/", "\x7f": "\\u007f"})


def send(kind: str, value: Any) -> None:
    data = msgpack.encode((kind, value))
    sys.stdout.buffer.write(len(data).to_bytes(4) + data)
    sys.stdout.buffer.flush()


def receive() -> Any:
    header = sys.stdin.buffer.read(4)
    if not header:  # the parent is gone
        os._exit(0)
    return msgpack.decode(sys.stdin.buffer.read(int.from_bytes(header)))


def abort(reason: str) -> NoReturn:
    with suppress(OSError):
        send("aborted", reason)
    os._exit(0)


def to_json(value: Any) -> str:
    """Encode a Lua value as lua-cjson does. Each character of the result stands for one byte."""
    kind = lua51.lua_type(value)
    if kind == "table":
        items = dict(value.items())
        if items and all(type(key) is int and key > 0 for key in items):
            if max(items) > max(2 * len(items), 10):
                raise ValueError("Cannot serialise table: excessively sparse array")
            return "[" + ",".join(to_json(items.get(at + 1)) for at in range(max(items))) + "]"
        if not all(type(key) in (bytes, int, float) for key in items):
            raise ValueError("Cannot serialise table: table key must be a number or string")
        names = [to_json(key) if type(key) is bytes else f'"{to_json(key)}"' for key in items]
        pairs = zip(names, map(to_json, items.values()), strict=True)
        return "{" + ",".join(f"{name}:{text}" for name, text in pairs) + "}"
    if kind == "userdata" or value is None:
        return "null"
    if type(value) in (int, float) and math.isfinite(value):
        return f"{value:.14g}"
    if type(value) in (bytes, bool):
        plain = value.decode("latin-1") if type(value) is bytes else value
        return json.dumps(plain, ensure_ascii=False).translate(MORE_ESCAPES)
    raise ValueError(f"Cannot serialise {kind or 'number'}: type not supported")


def to_lua(lua: Any, value: Any, null: Any) -> Any:
    """Convert parsed JSON to Lua values."""
    if isinstance(value, dict):
        pairs = value.items()
        return lua.table_from({to_lua(lua, k, null): to_lua(lua, v, null) for k, v in pairs})
    if isinstance(value, list):
        return lua.table_from([to_lua(lua, item, null) for item in value])
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    return null if value is None else value


def read_number(data: bytes, kind: bytes) -> float:
    """Decode a big-endian float (kind "f"), signed integer ("i") or unsigned integer."""
    if kind == b"f":
        return float(struct.unpack(">f" if len(data) == 4 else ">d", data)[0])
    return float(int.from_bytes(data, signed=kind == b"i"))


def write_float(text: bytes, size: int) -> bytes:
    """Encode a decimal number as a big-endian float of four or eight bytes."""
    try:
        return struct.pack(">f" if size == 4 else ">d", float(text))
    except OverflowError:
        return struct.pack(">f", float(text) * math.inf)


def deny(*_: object) -> NoReturn:
    raise AttributeError("scripts cannot access Python")


def serve(instructions_max: int, bytes_max: int, cpu_s: float) -> None:
    """Run the parent's scripts until it closes the connection."""
    lua = lua51.LuaRuntime(
        encoding=None, register_eval=False, register_builtins=False, attribute_filter=deny,
        unpack_returned_tuples=True, max_memory=HEADROOM * bytes_max,
    )  # fmt: skip
    no_memory = f"it used more than {bytes_max / (1 << 20):g} MiB of memory"
    bytecodes: dict[bytes, bytes] = {}  # by SHA, oldest first

    def call(*arguments: bytes) -> tuple[bytes, bool]:
        send("call", arguments)
        reply, renews = receive()
        if renews:
            signal.setitimer(signal.ITIMER_PROF, cpu_s)
        return reply, renews

    def remember(sha: bytes, bytecode: bytes) -> None:
        if len(bytecode) <= CACHED_BYTES_MAX:
            bytecodes[sha] = bytecode
        if len(bytecodes) > CACHED_MAX:
            del bytecodes[next(iter(bytecodes))]

    def convert(value: Any, null: Any = None) -> tuple[bool, Any]:
        """Encode JSON or, given the value that stands for null, decode it."""
        try:
            if null is None:
                return True, to_json(value).encode("latin-1")
            text = value.decode("utf-8", "surrogateescape")
            parsed = json.loads(text, parse_int=float, strict=False)
            return True, to_lua(lua, parsed, null)
        except (ValueError, RecursionError) as error:
            return False, str(error).encode()

    run = lua.execute(
        Path(__file__).with_name("sandbox.lua").read_bytes(), call, convert,
        lambda text: hashlib.sha1(text, usedforsecurity=False).hexdigest().encode(),
        lambda: abort(f"it ran more than {instructions_max:,} instructions"),
        lambda: abort(no_memory), instructions_max, bytes_max, int.from_bytes(os.urandom(3)),
        Path(__file__).with_name("libraries.lua").read_bytes(), read_number, write_float,
        operator.and_, bytecodes.get, remember,
    )  # fmt: skip
    while True:
        sha, code, load, keys, arguments, protocol = receive()
        signal.setitimer(signal.ITIMER_PROF, cpu_s)  # the signal ends the process
        try:
            tables = lua.table_from(keys), lua.table_from(arguments)
            compiled, reply = run(sha, code, load, *tables, protocol == 1)
        except MemoryError:
            abort(no_memory)
        signal.setitimer(signal.ITIMER_PROF, 0)
        send("done" if compiled else "invalid", reply)


def main() -> None:
    instructions_max, bytes_max, cpu_s = int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError, OSError):  # a lower limit is set, or the platform has none
        resource.setrlimit(resource.RLIMIT_DATA, (OVERHEAD_BYTES + (HEADROOM + 3) * bytes_max,) * 2)
    with suppress(ConnectionError):
        serve(instructions_max, bytes_max, cpu_s)


if __name__ == "__main__":
    main()
