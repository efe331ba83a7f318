"""Store a time, a duration, a path, an IP address or a URL as its class's name and its text."""

import ipaddress  # noqa: F401  `class_of` imports nothing
import pathlib  # noqa: F401
import sys
from contextlib import suppress
from typing import Any

import msgspec

from concur._codec.leaves import Unfit, is_textual
from concur.embedded.objects.stored import TEXT, Record


def box(value: Any) -> Record:
    """Return the stored form of `value`. Raises Unfit unless that reads back equal."""
    cls = type(value)
    name = f"{cls.__module__.partition('._')[0]}.{cls.__name__}"  # private modules come and go
    with suppress(TypeError, ValueError):
        if unbox(name, text := msgspec.to_builtins(value, enc_hook=str)) == value:
            text.encode()  # a path may hold a lone surrogate
            return Record(TEXT, (("type", name), ("text", text)))
    raise Unfit(f"this {cls.__name__} is stored as a str, and would not read back")


def class_of(name: str) -> type:
    """Return the class with a stored `name`. Raises Unfit if the program has not imported it."""
    module, _, short = name.rpartition(".")
    cls = getattr(sys.modules.get(module), "__dict__", {}).get(short)
    if not (isinstance(cls, type) and is_textual(cls)):
        raise Unfit(f"a {name:.60}, expected a class that the program has imported")
    return cls


def unbox(name: str, text: str) -> Any:
    """Return the value whose stored form has these fields."""
    return msgspec.convert(text, class_of(name), dec_hook=lambda cls, text: cls(text))


def unbox_if_known(name: str, text: str) -> Any:
    """Like `unbox`, but a caller that has not imported pydantic gets a URL's text."""
    with suppress(Unfit):
        return unbox(name, text)
    return text
