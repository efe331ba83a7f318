"""Choose the tests of a release that use only public names, and that no later tree repeats.

A test's *program* is the set of top-level statements that it depends on, in its own file, in
helpers and in fixtures. Nothing is imported to find it.
"""

import ast
import json
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

API = json.loads((Path(__file__).parents[1] / "api.json").read_text())
PUBLIC = {name.rpartition(".")[2] for name in API["names"]} | {"app", "aio", "honu"}
"""Taken from the releases, so that removing a name cannot deselect its tests. `app` is the CLI."""

UNSUITABLE = re.compile(r"\._[a-z]|\.world_|setattr\(|xdist_group|mark\.(long|campaign)")
"""Private attributes, patches, clusters of real processes, and the long suite."""


class Statement(NamedTuple):
    text: str
    binds: frozenset[str]
    uses: frozenset[str] = frozenset()
    module: str = ""  # of `from module import name`
    name: str = ""


@cache
def is_public(statement: Statement) -> bool:
    if statement.module.startswith("concur"):
        return statement.name in PUBLIC
    return not UNSUITABLE.search(statement.text)


@cache
def statements(source: str) -> list[Statement]:
    found, lines = [], source.split("\n")
    for node in ast.parse(source).body:
        if isinstance(node, ast.ImportFrom):
            for item in node.names:
                text = f"from {node.module} import {ast.unparse(item)}"
                binds = frozenset([item.asname or item.name])
                found.append(Statement(text, binds, module=node.module, name=item.name))
            continue
        first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
        text = "\n".join(lines[first - 1 : node.end_lineno])
        nodes = list(ast.walk(node))
        names = [each for each in nodes if isinstance(each, ast.Name)]
        uses = {each.id for each in names} | set(re.findall(r'usefixtures\("(\w+)', text))
        uses |= {each.arg for each in nodes if isinstance(each, ast.arg)}  # may be fixtures
        if isinstance(node, ast.Import):
            binds = {item.asname or item.name.partition(".")[0] for item in node.names}
        elif hasattr(node, "name"):
            binds = {node.name, "pytestmark"} if "autouse=True" in text else {node.name}
        else:  # a statement that assigns nothing may change whatever it mentions
            binds = {each.id for each in names if isinstance(each.ctx, ast.Store)} or uses
        found.append(Statement(text, frozenset(binds), frozenset(uses)))
    return found


class Tree:
    """The tests and examples of a checkout."""

    def __init__(self, root: Path) -> None:
        self.paths: dict[str, Path] = {}
        self.bound: dict[str, dict[str, list[Statement]]] = {}
        folders = root / "tests", root / "examples", root / "benchmarks"
        for path in sorted(path for folder in folders for path in folder.rglob("*.py")):
            module = ".".join(path.relative_to(root).with_suffix("").parts).removesuffix(
                ".__init__"
            )
            self.paths[module], self.bound[module] = path, {}
            for statement in statements(path.read_text("utf-8")):
                for name in statement.binds:
                    self.bound[module].setdefault(name, []).append(statement)

    def program(self, module: str, test: str) -> frozenset[Statement]:
        found, seen, todo = set(), set(), [(module, test), (module, "pytestmark")]
        while todo:
            module, name = item = todo.pop()
            if item in seen:
                continue
            seen.add(item)
            if name not in self.bound.get(module, ()) and ".test_" in module:
                todo.append((f"{module.rpartition('.')[0]}.conftest", name))
            for statement in self.bound.get(module, {}).get(name, ()):
                found.add(statement)
                todo += [(module, used) for used in statement.uses]
                if statement.module:
                    whole = f"{statement.module}.{statement.name}"
                    todo.append((statement.module, statement.name))
                    todo += [(whole, each) for each in self.bound.get(whole, ())]
        return frozenset(found)

    def public_tests(self) -> Iterator[tuple[Path, frozenset[Statement]]]:
        """Yield the file and the program of each test. `tests/tidy` tests no behaviour."""
        for module, path in self.paths.items():
            if path.name.startswith("test_") and path.parent.name != "tidy":
                for name in self.bound[module]:
                    if name.startswith(("test_", "Test")):
                        program = self.program(module, name)
                        if all(map(is_public, program)):
                            yield path, program


def identity(program: frozenset[Statement]) -> frozenset[Statement]:
    """Return what two trees must share for a test to be the same, wherever its helpers are."""
    return frozenset(
        each for each in program if not each.module.startswith(("tests", "benchmarks"))
    )


def write_tests(root: Path, known: set[frozenset[Statement]]) -> tuple[int, int]:
    """Copy the public tests that are not `known` from each test_x.py to released_x.py, with only
    the statements that they need. Add them to `known`, and return how many are new and public."""
    needed: dict[Path, set[Statement]] = {}
    tree = Tree(root)
    public = list(tree.public_tests())
    new = [(path, program) for path, program in public if identity(program) not in known]
    for path, program in new:
        needed.setdefault(path, set()).update(program)
        known.add(identity(program))
    for path, kept in needed.items():
        body = statements(path.read_text("utf-8"))
        text = "\n".join(each.text for each in body if each in kept or each.module == "__future__")
        path.with_name(path.name.replace("test_", "released_", 1)).write_text(text + "\n", "utf-8")
    sources = [path.read_text("utf-8") for path in tree.paths.values()]
    imported = {each.module for source in sources for each in statements(source)}
    for module in imported & tree.paths.keys():
        if ".test_" in module:
            _tolerate_private_imports(tree.paths[module])
    return len(new), len(public)


def _tolerate_private_imports(path: Path) -> None:
    """Let a test file lend its public helpers, although its other tests import removed names."""
    body = [
        f"try: {each.text}\nexcept ImportError: pass"
        if each.module and not is_public(each)
        else each.text
        for each in statements(path.read_text("utf-8"))
    ]
    path.write_text("\n".join(body) + "\n", "utf-8")
