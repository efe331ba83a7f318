"""Load a package's public names on first use, from the imports in its `__init__.pyi`.

The stub is the only list of them, for type checkers, for the API reference and for `__all__`. As in
any stub, `from module import name as name` exports a name. Without `as`, the name can be imported
but is not public.

This follows Scientific Python's SPEC 1. Its `lazy-loader` library is not used, because it cannot
export from a sibling package, and loses a submodule's attributes to a function of the same name.
"""

import ast
import sys
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import Any


class LazyPackage(ModuleType):
    """A package that imports an exported name, or a submodule, when it is first accessed."""

    _homes: dict[str, str]

    def __getattr__(self, name: str) -> Any:
        submodule = f"{self.__name__}.{name}"
        if name not in self._homes:
            if not name.isidentifier() or name.startswith("_") or not find_spec(submodule):
                raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
            try:
                return import_module(submodule)
            except ImportError as error:  # a missing extra must not break `hasattr`
                raise AttributeError(f"{submodule}: {error}") from error
        home = import_module(self._homes[name])
        # The value is not cached, so that patching it in its own module works, and ends.
        value = import_module(submodule) if home is self else getattr(home, name)
        if home.__name__ == submodule and vars(value) is not vars(home):
            # The function hides its module. Sharing the namespace keeps `campaign.Run` working.
            vars(home).update(vars(value))
            value.__dict__ = vars(home)  # type: ignore[misc]
        return value

    def __setattr__(self, name: str, value: Any) -> None:
        """Keep `import` from replacing an exported function with the submodule of its name."""
        if not (name in self._homes and isinstance(value, ModuleType)):
            super().__setattr__(name, value)

    def __dir__(self) -> list[str]:
        return [*self.__all__, *(["__version__"] if self.__name__ == "concur" else [])]

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle by name. cloudpickle does so only for a plain module."""
        return import_module, (self.__name__,)


def export_lazily(name: str) -> None:
    """Give the package `name` the names that its stub imports, and its `__all__`."""
    package: Any = sys.modules[name]
    stub = ast.parse(package.__spec__.loader.get_data(f"{package.__path__[0]}/__init__.pyi"))
    imports = [line for line in stub.body if isinstance(line, ast.ImportFrom)]
    vars(package).update(
        _homes={alias.name: line.module for line in imports for alias in line.names},
        __all__=sorted(alias.name for line in imports for alias in line.names if alias.asname),
    )
    package.__class__ = LazyPackage
