"""Commands, TOML and log records are each produced in one place, which escapes them."""

import re

import pytest

from tests.tidy.repository import assert_none, modules, text

pytestmark = pytest.mark.xdist_group("sources")  # share the sources


@pytest.mark.parametrize(
    ("pattern", "module", "instead"),
    [
        (r'getLogger\("concur[\w.]*"\)(?!\.(addHandler|setLevel))', "loggers", "get_logger"),
        (r"shlex\.(join|quote)", "text", "shell_command"),
        (r"tomli_w|toml\.encode", "text", "toml_text"),
    ],
)
def test_no_module_does_it_on_its_own(pattern: str, module: str, instead: str) -> None:
    home = f"concur._internal.{module}"
    found = (name for name, path in modules().items() if re.search(pattern, text(path)))
    assert_none((name for name in found if name != home), f"use {home}.{instead}")
