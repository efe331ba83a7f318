"""The API reference documents exactly the public names, and the manual imports only those."""

import re

import pytest

from tests.tidy.public import private_imports, public
from tests.tidy.repository import ROOT, assert_none, files, name, text

ENTRY = re.compile(r"^::: (\S+)(?:\n +options: \{heading: ([\w.]+))?", re.M)
LINK = re.compile(r"\[`(concur[\w.]+)`\]\[([\w.]+)\]")
"""A name that two modules export has one entry, and a link to it from the other module."""


def test_the_reference_documents_exactly_the_public_names():
    reference = "".join(map(text, sorted((ROOT / "docs" / "reference" / "api").glob("*.md"))))
    essays = re.findall(r"^::: (\S+)\n.*show_root_heading: false", reference, re.M)
    entries = {heading or path: path for path, heading in ENTRY.findall(reference)}
    links = dict(LINK.findall(reference))
    exported = {f"{module}.{each}" for module, names in public().items() for each in names}
    by_hand = set(re.findall(r"^## `(concur[\w.]+)`$", reference, re.M))
    assert (entries.keys() - essays) | links.keys() | by_hand == exported | public().keys()
    assert set(links.values()) <= set(entries.values())


def test_the_manual_and_the_examples_import_only_public_names():
    assert_none(
        (
            f"{name(path)}: {found}"
            for path in files()
            if re.fullmatch(r"README\.md|docs/.*\.md|examples/.*", name(path))
            for found in private_imports(text(path))
        ),
        "import it from a module that docs/reference/compatibility.md lists, or export it there",
    )


@pytest.mark.parametrize(
    ("source", "private"),
    [
        ("from concur import Raft as R, honu\nimport concur.aio", []),
        ("from concur.machines.kv import (\n    Get,  # reads\n    Put,\n)", []),
        (">>> from concur.serve.client import Client", ["concur.serve.client.Client"]),
        ("from concur.errors import BadInput, whole", ["concur.errors.whole"]),
        ("import concur.simulate.world", ["concur.simulate.world"]),
    ],
)
def test_a_private_import_is_found(source, private):
    assert list(private_imports(source)) == private
