"""Import a user's Python file by its path, in this process and in worker processes.

A worker on another machine receives the source of the user's modules instead (`add_sources`).
"""

import copyreg
import sys
from functools import reduce
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple


class Source(NamedTuple):
    """A module's file on the user's machine, its contents, and its `__path__` if it has one."""

    path: str
    text: bytes
    search: list[str] | None


_sources: dict[str, Source] = {}


class _Received(SourceFileLoader):
    """Finds and loads the modules in `_sources`."""

    @classmethod
    def find_spec(cls, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if (source := _sources.get(name)) is None:
            return None
        return spec_from_file_location(
            name,
            source.path,
            loader=cls(name, source.path),
            submodule_search_locations=source.search,
        )

    def get_data(self, path: str) -> bytes:
        return _sources[self.name].text if path == self.path else super().get_data(path)

    def path_stats(self, path: str) -> dict[str, Any]:
        raise OSError("no cached bytecode belongs to this source")


def add_sources(sources: dict[str, Source]) -> None:
    """Import these modules from the given source from now on, whatever is on this machine."""
    if sources and _Received not in sys.meta_path:
        sys.meta_path.insert(0, _Received)
    for name in sources.keys() - _sources.keys():
        _sources[name] = sources[name]
        sys.modules.pop(name, None)


def forget_sources() -> None:
    """Undo `add_sources`, and unload its modules."""
    while _sources:
        sys.modules.pop(_sources.popitem()[0], None)


def import_file(name: str, path: str | None = None) -> ModuleType:
    """Import the file `name`, or return it if it was imported before.

    The module is called as the user typed the path, so that it cannot shadow another module and
    `module:Class` names it on a command line. `path` is its absolute path, if that is known.
    Modules in the file's folder become importable. Raises whatever the file raises.
    """
    file = Path(path) if path else Path(name).resolve()
    known = sys.modules.get(name)
    if known is not None and known.__file__ == str(file):
        return known
    spec = _Received.find_spec(name) or spec_from_file_location(name, file)
    assert spec is not None and spec.loader is not None  # noqa: PT018 - the name ends in .py
    if name not in _sources and str(file.parent) not in sys.path:
        sys.path.append(str(file.parent))
    module = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module


def search_advice(module: str, error: BaseException) -> str:
    """Return a clause on where modules are looked for, if `module` itself was not found.

    Return "" for any other `error`, such as a failed import inside the module.
    """
    if not isinstance(error, ModuleNotFoundError):
        return ""
    if not f"{module}.".startswith(f"{error.name}."):
        return ""
    if "" not in sys.path:  # the command line adds it, but a script does not
        return "; modules are looked for in the folders of sys.path"
    return (
        "; modules are looked for in the current directory, on PYTHONPATH and among the "
        "installed packages"
    )


def pickle_by_path(kind: type, name: str, attribute: str) -> None:
    """Make instances of a class from the file `name` picklable for worker processes."""
    path = sys.modules[name].__file__
    copyreg.pickle(kind, lambda instance: (_new, (name, path, attribute), vars(instance)))


def attribute_of(name: str, path: str, attribute: str) -> Any:
    """Return a class or function of the file `name`, given its qualified name."""
    return reduce(getattr, attribute.split("."), import_file(name, path))


def _new(name: str, path: str, attribute: str) -> Any:
    kind = attribute_of(name, path, attribute)
    kind.name = kind.name or kind.__name__
    pickle_by_path(kind, name, attribute)
    return kind.__new__(kind)
