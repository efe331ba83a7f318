"""Store a text, such as a path, or an instance of a registered class, with its class's name."""

import ipaddress  # noqa: F401  `class_of` imports nothing
import pathlib  # noqa: F401
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

from concur._codec.leaves import REGISTERED, Unfit, check_zone, is_textual
from concur.embedded.objects.stored import TEXT, Record


def box(value: Any, freeze: Callable[[Any], Any]) -> Record:
    """Return the stored form of `value`. Raises Unfit unless that reads back equal."""
    cls = type(value)
    if custom := REGISTERED.get(cls):
        return Record(TEXT, (("type", cls.__name__), ("text", freeze(custom.dump(value)))))
    check_zone(value)
    name = f"{cls.__module__.partition('._')[0]}.{cls.__name__}"  # private modules come and go
    with suppress(TypeError, ValueError):
        if unbox(name, text := msgspec.to_builtins(value, enc_hook=str)) == value:
            text.encode()  # a path may hold a lone surrogate
            return Record(TEXT, (("type", name), ("text", text)))
    raise Unfit(f"this {cls.__name__} is stored as a str, and would not read back")


def class_of(name: str) -> type:
    """Return the class with a stored `name`. Raises Unfit if the program has not imported it."""
    module, _, short = name.rpartition(".")
    if not module:
        if len(found := [each for each in REGISTERED if each.__name__ == name]) != 1:
            raise Unfit(f"a {name:.60}, expected concur.register_type for one class of that name")
        return found[0]
    cls = getattr(sys.modules.get(module), "__dict__", {}).get(short)
    if not (isinstance(cls, type) and is_textual(cls)):
        raise Unfit(f"a {name:.60}, expected a class that the program has imported")
    return cls


def unbox(name: str, text: Any) -> Any:
    """Return the value whose stored form has these fields."""
    if custom := REGISTERED.get(cls := class_of(name)):
        return custom.load(text)
    return msgspec.convert(text, cls, dec_hook=lambda cls, text: cls(text))


def unbox_if_known(name: str, text: Any) -> Any:
    """Like `unbox`, but a caller that lacks the class gets what is stored."""
    with suppress(Unfit):
        return unbox(name, text)
    return text
