"""List the members of the classes that users may subclass.

`python -m tests.compat.members` records them in members.toml here. It also adds the new members of
a known class to src/concur/_internal/members.toml, so that a subclass may keep using their names.
"""

import importlib
import inspect
import pkgutil
import textwrap
import tomllib
from pathlib import Path

import concur
from concur import Machine, Node, Protocol
from concur._internal.members import is_built_in
from concur.crdts import Crdt
from concur.honu import Engine
from concur.workloads import Workload
from tests.tidy.public import public

LISTED = Path(__file__).with_name("members.toml")
ADDED = Path(concur.__file__).parent / "_internal" / "members.toml"
HEADERS = {
    LISTED: "The members of each class that users may subclass, without the inherited ones.",
    ADDED: "The members that each class has gained since its first release; see members.py.",
}
PROTECTED = (Crdt, Engine, Machine, Node, Protocol, Workload)
"""These and their subclasses use `concur._internal.members`."""
OTHERS = (
    "Role", "Simulation", "histories.Nondeterministic", "machines.MachineCommand",
    "messages.Message", "promises.Statement", "properties.Property", "quorums.Quorums",
    "testing.Cluster", "testing.Walk", "verify.Behaviour", "verify.Model", "verify.Observer",
    "workloads.ClientScript",
)  # fmt: skip


def label(cls):
    return f"{cls.__module__}.{cls.__name__}"


def classes():
    """Return the classes that users may subclass, by label."""
    found = [pkgutil.resolve_name(f"{m}:{name}") for m, names in public().items() for name in names]
    for package in (concur.parts, concur.protocols):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            found += vars(importlib.import_module(module.name)).values()
    found = [cls for cls in found if inspect.isclass(cls) and issubclass(cls, PROTECTED)]
    found += [pkgutil.resolve_name(f"concur:{name}") for name in OTHERS]
    return {label(cls): cls for cls in found if is_built_in(cls)}


def members(cls):
    """Return the public names of `cls`. A compiled `Node` also has its attributes as members."""
    of_instances = {"id", "params", "config", "machine"} if issubclass(cls, Node) else set()
    return {name for name in dir(cls) if not name.startswith("_")} | of_instances


def inherited(table, cls):
    """Return the names that `table` has for the bases of `cls`."""
    return {name for base in cls.__mro__[1:] for name in table.get(label(base), ())}


def current():
    """Return each class's members, except those of its listed bases."""
    known = classes()
    whole = {name: members(cls) for name, cls in known.items()}
    return {name: whole[name] - inherited(whole, cls) for name, cls in known.items()}


def read(path):
    return {name: set(text.split()) for name, text in tomllib.loads(path.read_text()).items()}


def write(path, table):
    lines = [f"# {HEADERS[path]}", "# Written by: python -m tests.compat.members"]
    for name, names in sorted(table.items()):
        text = textwrap.fill(" ".join(sorted(names)), 96)
        lines.append(f'"{name}" = """\n{text}"""' if names else f'"{name}" = ""')
    path.write_text("\n".join(lines) + "\n")


def main():
    listed, added, known = read(LISTED), read(ADDED), classes()
    for name, cls in sorted(known.items(), key=lambda item: len(item[1].__mro__)):
        if name in listed and issubclass(cls, PROTECTED):
            new = members(cls) - listed[name] - inherited(listed, cls) - inherited(added, cls)
            added[name] = added.get(name, set()) | new
    write(ADDED, {name: names for name, names in added.items() if names})
    write(LISTED, current())


if __name__ == "__main__":
    main()
