"""The public API: the modules that docs/reference/compatibility.md lists, and their names."""

import functools
import importlib
import re
from collections.abc import Iterator

from tests.tidy.repository import ROOT, modules, text

PAGE = ROOT / "docs" / "reference" / "compatibility.md"
FROM_IMPORT = re.compile(r"\bfrom (concur(?:\.\w+)*) import (\([^)]*\)|\w+(?:(?:,| as) \w+)*)")
IMPORT = re.compile(r"\bimport (concur(?:\.\w+)+)")


@functools.cache
def public() -> dict[str, list[str]]:
    """Return the `__all__` of each public module. `NAME` stands for each submodule that has one."""
    cells = re.findall(r"^\| (.*?) \|", text(PAGE).partition("## Public modules")[2], re.M)
    found = []
    for listed in re.findall(r"`(concur[\w.]*)`", " ".join(cells)):
        pattern = re.escape(listed).replace("NAME", r"\w+")
        matching = [module for module in modules() if re.fullmatch(pattern, module)]
        assert matching, f"{listed} does not exist"
        exports = re.compile("__all__|export_lazily").search
        found += [m for m in matching if m == listed or exports(text(modules()[m]))]
    return {module: list(importlib.import_module(module).__all__) for module in found}


def imported_names(names: str) -> list[str]:
    """Split what follows `import` into `name` and `name as alias` items."""
    return re.findall(r"\w+(?: as \w+)?", re.sub(r"#.*", "", names))


def is_public(module: str, name: str) -> bool:
    return name in public().get(module, ()) or f"{module}.{name}" in public()


def private_imports(source: str) -> Iterator[str]:
    """Yield what a program, or the code in a page, imports by a private path."""
    yield from (module for module in IMPORT.findall(source) if module not in public())
    for module, names in FROM_IMPORT.findall(source):
        for item in imported_names(names):
            if not is_public(module, name := item.split()[0]):
                yield f"{module}.{name}"
