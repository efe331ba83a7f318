"""Find the source of a protocol: the modules of its classes, and its own modules that they import.

Concur's core, the standard library and other installed libraries are not the protocol's own.
"""

import ast
import inspect
import sys
from collections.abc import Collection, Iterator
from functools import cache
from importlib.metadata import packages_distributions
from importlib.util import find_spec, module_from_spec, resolve_name
from types import ModuleType
from typing import NamedTuple

from concur.core.base import Protocol
from concur.messages import Message


class Source(NamedTuple):
    """A parsed module. `importer` is empty if the module defines a class of the protocol."""

    module: str
    tree: ast.Module
    importer: str


def sources_of(protocol: Protocol) -> Iterator[Source]:
    """Yield each module of the protocol once, also those that only a function imports."""
    defining = _defining_modules(protocol)
    packages = {name.partition(".")[0] for name in defining}
    queue, seen = [(name, "") for name in defining], set(defining)
    for name, importer in queue:
        if (module := _module(name)) is None:
            continue
        try:
            tree = ast.parse(inspect.getsource(module))
        except (OSError, TypeError):
            continue  # empty, compiled or defined interactively
        yield Source(name, tree, importer)
        for other in _own_imports(tree, module.__package__, packages):
            if other not in seen:
                seen.add(other)
                queue.append((other, name))


def _defining_modules(protocol: Protocol) -> list[str]:
    """Return the modules of the protocol, its nodes and its messages, and of their bases."""
    classes: list[type] = [type(protocol)]
    classes += [role.node for role in protocol.roles()]
    classes += [kind for kind in protocol.messages() if issubclass(kind, Message)]
    names = dict.fromkeys(base.__module__ for kind in classes for base in kind.__mro__)
    return [name for name in names if name in sys.modules and not _is_core(name)]


def _own_imports(tree: ast.Module, package: str | None, packages: Collection[str]) -> Iterator[str]:
    """Yield the protocol's own modules that are imported anywhere in `tree`."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names if _is_own(alias.name, packages))
        elif isinstance(node, ast.ImportFrom) and (package or not node.level):
            parent = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                child = f"{parent}.{alias.name}"
                if _is_own(child, packages) and _is_package(parent) and _module(child):
                    yield child
                elif _is_own(parent, packages):
                    yield parent


def _is_core(name: str) -> bool:
    """Return whether a module is part of Python, or of what Concur gives to every protocol."""
    top = name.partition(".")[0]
    if top == "concur":
        return not name.startswith("concur.protocols.")
    return top == "msgspec" or top in sys.stdlib_module_names


def _is_own(name: str, packages: Collection[str]) -> bool:
    """Return whether a module is in one of the protocol's `packages`, or in no installed one."""
    top = name.partition(".")[0]
    return not _is_core(name) and (top in packages or top not in _installed())


@cache
def _installed() -> frozenset[str]:
    return frozenset(packages_distributions())


def _is_package(name: str) -> bool:
    return hasattr(_module(name), "__path__")


def _module(name: str) -> ModuleType | None:
    """Return a module, or None if there is none. One that is not loaded yet is not run."""
    if name in sys.modules:
        return sys.modules[name]
    try:
        spec = find_spec(name)
    except ImportError:
        return None
    return module_from_spec(spec) if spec else None
