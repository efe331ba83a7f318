"""Import a user's Python file by its path, in this process and in worker processes."""

import copyreg
import sys
from functools import reduce
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any


def import_file(name: str, path: str | None = None) -> ModuleType:
    """Import the file `name`, or return it if it was imported before.

    The module is called as the user typed the path, so that it cannot shadow another module and
    `module:Class` names it on a command line. `path` is its absolute path, if that is known.
    Modules in the file's folder become importable. Raises whatever the file raises.
    """
    file = Path(path or name).resolve()
    known = sys.modules.get(name)
    if known is not None and known.__file__ == str(file):
        return known
    spec = spec_from_file_location(name, file)
    assert spec is not None and spec.loader is not None  # noqa: PT018 - the name ends in .py
    if str(file.parent) not in sys.path:
        sys.path.append(str(file.parent))
    module = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module


def pickle_by_path(kind: type, name: str, attribute: str) -> None:
    """Make instances of a class from the file `name` picklable for worker processes."""
    path = sys.modules[name].__file__
    copyreg.pickle(kind, lambda instance: (_new, (name, path, attribute), vars(instance)))


def _new(name: str, path: str, attribute: str) -> Any:
    kind: Any = reduce(getattr, attribute.split("."), import_file(name, path))
    kind.name = kind.name or kind.__name__
    pickle_by_path(kind, name, attribute)
    return kind.__new__(kind)
