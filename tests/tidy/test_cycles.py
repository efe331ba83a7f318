"""There are no import cycles, not even through imports inside functions."""

import ast
from graphlib import CycleError, TopologicalSorter

import pytest

from tests.tidy.repository import home_of, modules, text


def imported_at_run_time(node):
    """Yield the modules of Concur that `node` imports outside `if TYPE_CHECKING`."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names if alias.name in modules())
    elif isinstance(node, ast.ImportFrom) and node.module in modules():
        for alias in node.names:
            yield home_of(node.module, alias.name)
    elif not (isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)):
        for child in ast.iter_child_nodes(node):
            yield from imported_at_run_time(child)


@pytest.fixture(scope="module")
def imports():
    return {
        module: set(imported_at_run_time(ast.parse(text(path)))) - {module, "concur"}
        for module, path in modules().items()
    }


def cycle_in(graph):
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return error.args[1]
    return []


def test_no_modules_import_each_other(imports):
    assert "concur.node" in imports["concur.protocols.paxos"]
    assert cycle_in(imports) == []


def test_no_packages_import_each_other(imports):
    packages = {}
    for module, imported in imports.items():
        package = ".".join(module.split(".")[:2])
        others = {".".join(other.split(".")[:2]) for other in imported} - {package}
        packages.setdefault(package, set()).update(others)
    assert cycle_in(packages) == []
