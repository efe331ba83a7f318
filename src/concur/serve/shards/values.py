"""How the sharded store holds values. Its servers, backups and commands know only scalars.

Any other value is stored as bytes: `MARK`, and then its encoding, which has its own version.
"""

from types import GenericAlias
from typing import Any

from concur._codec import codec
from concur._codec.records import record_class
from concur.errors import BadInput
from concur.machines.base import scalar_error
from concur.machines.transactions import VALUE_LENGTH_MAX
from concur.messages import decode, encode

MARK = b"\xc1concur\x00\x9e\x37\x5b\xd2\x84\x6f\xa3\x1d"
"""Bytes that start with it are encoded too, so that they read back as they were."""


def is_marked(scalar: Any) -> bool:
    """Return whether a stored scalar holds an encoded value."""
    return type(scalar) is bytes and scalar.startswith(MARK)


def is_plain(value: Any) -> bool:
    """Return whether `value` is stored as itself."""
    return not scalar_error(value, VALUE_LENGTH_MAX) and not is_marked(value)


def type_of(value: Any) -> Any:
    """Return the type of a record, or of a list or dict of records of one class, or else None."""
    kind = value.__class__
    if kind is not list and kind is not dict:
        return kind if record_class(kind) else None
    classes = {item.__class__ for item in (value.values() if kind is dict else value)}
    if len(classes) != 1 or not record_class(cls := classes.pop()):
        return None
    return GenericAlias(kind, (Any, cls) if kind is dict else (cls,))


def wrap(encoding: bytes) -> bytes:
    """Return the stored form of an encoded value. Raises BadInput if it is too large."""
    if problem := scalar_error(MARK + encoding, VALUE_LENGTH_MAX):
        raise BadInput(problem)
    return encode(MARK + encoding)


def unwrap(data: bytes) -> bytes:
    """Return the encoding of a stored value."""
    scalar = decode(data, Any)
    return scalar[len(MARK) :] if is_marked(scalar) else codec.encode(scalar)


def read(
    key: str, data: bytes, kind: Any, default: Any = None, later: codec.Read | None = None
) -> tuple[Any, bytes | None]:
    """Return a stored value or `default`, and what to store if a field had to be generated."""
    scalar = decode(data, Any)
    if scalar is None or (kind is None and not is_marked(scalar)):
        return default if scalar is None else scalar, None
    found = codec.Read(unwrap(data), kind, f"key {key!r:.60}", key, later)
    return found.value, found.completed and wrap(found.completed)
