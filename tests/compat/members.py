"""List the members of the classes that users may subclass.

`python -m tests.compat.members` records them in members.toml here.
"""

import importlib
import inspect
import pkgutil
import textwrap
import tomllib
from pathlib import Path

import concur
from concur import Machine, Node, Protocol
from concur.crdts import Crdt
from concur.honu import Engine
from concur.workloads import Workload
from tests.tidy.public import public

LISTED = Path(__file__).with_name("members.toml")
HEADER = "The members of each class that users may subclass, without the inherited ones."
BASES = (Crdt, Engine, Machine, Node, Protocol, Workload)
"""Their built-in subclasses are listed too."""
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
    found = [cls for cls in found if inspect.isclass(cls) and issubclass(cls, BASES)]
    found += [pkgutil.resolve_name(f"concur:{name}") for name in OTHERS]
    return {label(cls): cls for cls in found if cls.__module__.startswith("concur.")}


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
    lines = [f"# {HEADER}", "# Written by: python -m tests.compat.members"]
    for name, names in sorted(table.items()):
        text = textwrap.fill(" ".join(sorted(names)), 96)
        lines.append(f'"{name}" = """\n{text}"""' if names else f'"{name}" = ""')
    path.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    write(LISTED, current())
