"""Add the current public names and options to `api.json`, for a release. Nothing is removed.

Run `python -m tests.compat.record_api`. Each new option gets the value 1; edit any that refuses it.
"""

import inspect
import json
import pkgutil
from pathlib import Path

from typer.main import get_command

from concur.cli import app
from tests.tidy.public import public

PATH = Path(__file__).with_name("api.json")


def names():
    """Yield each public name, and the public methods and properties that a class defines itself."""
    seen = set()
    for module, exported in public().items():
        for name in (f"{module}.{each}" for each in exported):
            yield name
            found = pkgutil.resolve_name(name)
            if inspect.isclass(found) and found not in seen:
                seen.add(found)
                for member, value in vars(found).items():
                    is_code = inspect.isroutine(value) or isinstance(value, property)
                    if is_code and not member.startswith("_"):
                        yield f"{name}.{member}"


def parameters(name):
    try:
        found = inspect.signature(pkgutil.resolve_name(name)).parameters.values()
    except (NameError, TypeError, ValueError):
        return []
    return [p.name for p in found if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]


def options(command, path=()):
    """Yield the name of each command with its options, as a user would type them."""
    if members := getattr(command, "commands", None):
        for name, member in members.items():
            yield from options(member, (*path, name))
        return
    shown = [p for p in command.params if p.param_type_name == "option" and not p.hidden]
    words = [
        flag if p.is_flag or p.count else f"{flag}=1"
        for p in shown
        for flag in (*p.opts, *p.secondary_opts)
        if flag.startswith("--")
    ]
    yield " ".join(path), words


def main():
    api = json.loads(PATH.read_text())
    api["modules"] = sorted({*api["modules"], *public()})
    for name in names():
        old = api["names"].get(name)
        api["names"][name] = list(dict.fromkeys([*(old or ()), *parameters(name)])) or old
    for command, words in options(get_command(app)):
        lines = api["commands"].setdefault(command, [])
        known = {word.partition("=")[0] for line in lines for word in line.split()}
        if new := [word for word in words if word.partition("=")[0] not in known]:
            lines.append(" ".join(new))
    text = json.dumps(api, sort_keys=True, separators=(",", ":"))
    PATH.write_text(text.replace("],", "],\n") + "\n")


if __name__ == "__main__":
    main()
