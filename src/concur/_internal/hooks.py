"""Look up a hook whose name an older subclass may use for its own data."""

from collections.abc import Callable
from typing import Any


def hook(instance: object, name: str) -> Callable[..., Any]:
    """Return the method `name` of `instance`, skipping attributes that cannot be called."""
    method: Callable[..., Any] = getattr(instance, name)
    if callable(method):
        return method
    members = (vars(base).get(name) for base in type(instance).__mro__)
    return next(filter(callable, members)).__get__(instance)
