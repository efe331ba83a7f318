"""Build the exception that a caller gets when a replicated object refuses a call."""

import sys
from functools import reduce
from typing import Any

from concur.errors import CommandRefused
from concur.machines.base import MachineError


def refusal(kind: type[Exception], name: str, message: str) -> CommandRefused:
    """Return an error that is a `kind` and a `CommandRefused`. No constructor of `kind` is run.

    The error can be pickled and copied. If pickle cannot name `kind`, as with a class that a
    function defines, the copy has the nearest base class that it can name.
    """

    def reduce_error(error: Exception, protocol: int = 0) -> tuple[Any, ...]:
        named = next(base for base in kind.__mro__ if _has_global_name(base))
        return _restore, (named, name, message, error.args, vars(error))

    bases = (CommandRefused,) if kind is Exception else (kind, CommandRefused)
    members = {
        "__str__": lambda self: message,
        "__module__": kind.__module__,
        "__reduce__": reduce_error,
        "__reduce_ex__": reduce_error,
    }
    builtin: Any = next(base for base in kind.__mro__ if base.__module__ == "builtins")
    error: CommandRefused = builtin.__new__(type(name, bases, members))
    error.args, error.error = (message,), MachineError(name, message)
    return error


def _has_global_name(kind: type) -> bool:
    module: Any = sys.modules.get(kind.__module__)
    found = reduce(lambda at, name: getattr(at, name, None), kind.__qualname__.split("."), module)
    return found is kind and issubclass(kind, Exception)


def _restore(
    kind: type[Exception], name: str, message: str, args: tuple[Any, ...], state: dict[str, Any]
) -> CommandRefused:
    error = refusal(kind, name, message)
    error.args = args
    vars(error).update(state)
    return error
