"""Programs written against a release keep working: `api.json` lists what it offered."""

import importlib
import inspect
import json
import pkgutil
from pathlib import Path

import pytest

from concur._internal.moved import MOVED
from tests.cli.helpers import concur

API = json.loads(Path(__file__).with_name("api.json").read_text())


def missing_parameters(name, released):
    found = pkgutil.resolve_name(name)
    try:
        current = inspect.signature(found).parameters
    except (NameError, TypeError, ValueError):
        return []
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in current.values()):
        return []
    return [parameter for parameter in released or () if parameter not in current]


def test_released_names_exist_with_their_parameters():
    missing = {name: missing_parameters(name, old) for name, old in API["names"].items()}
    assert {name: lost for name, lost in missing.items() if lost} == {}


def test_released_modules_import():
    gone = []
    for module in API["modules"]:
        try:
            importlib.import_module(module)
        except ImportError:
            gone.append(module)
    assert gone == [], "add them to MOVED in concur._internal.moved"


def test_an_old_path_is_the_same_module_as_the_new_one():
    for old, new in MOVED.items():
        module = importlib.import_module(f"concur.{old}")
        assert module is importlib.import_module(f"concur.{new}")
        assert module.__spec__.name == f"concur.{new}"


@pytest.mark.parametrize("command", API["commands"])
def test_released_options_are_accepted(command):
    for options in API["commands"][command]:
        done = concur(*command.split(), *options.split(), "--help")
        assert done.exit_code == 0, done.output
