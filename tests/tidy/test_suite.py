"""What the tests and the benchmarks may import."""

import re

import pytest

from tests.tidy.repository import ROOT, assert_none, files, name, text

# A pattern also finds the imports of programs in strings, and is quicker than parsing every test.
IMPORT = re.compile(r"^ *(?:from ([\w.]+) )?import (\([^)]*\)|.*)", re.MULTILINE)


def imported(source):
    """Yield the dotted name of everything that `source` imports."""
    for package, names in IMPORT.findall(source):
        for each in re.findall(r"(?:^|[(,])\s*([\w.]+)", names):
            yield f"{package}.{each}" if package else each


def imports_in(folder):
    for path in files():
        if path.suffix == ".py" and path.is_relative_to(ROOT / folder):
            yield from ((path, each) for each in imported(text(path)))


def test_every_form_of_import_is_found():
    source = "import a.b, c as d\nfrom e import (\n    f,\n    g as h,\n)\n    from i.j import k"
    assert list(imported(source)) == ["a.b", "c", "e.f", "e.g", "i.j.k"]


def test_no_test_module_is_imported_by_another_file():
    assert_none(
        (
            f"{name(path)} imports {each}"
            for path, each in imports_in("tests")
            if ".test_" in each
            and not each.startswith(name(path).replace("/", ".").removesuffix("py"))
        ),
        "move what they share into a module whose name does not begin with test_",
    )


@pytest.mark.parametrize("folder", ["benchmarks", "examples", "src"])
def test_only_tests_import_from_tests(folder):
    assert_none(
        (name(path) for path, each in imports_in(folder) if each.split(".")[0] == "tests"),
        f"move what they share into {folder}, and import it from the test",
    )


def test_the_folders_of_serve_are_those_of_its_source():
    tests, source = (
        {path.parent.name for path in (ROOT / folder).glob("*/*.py")}
        for folder in ("tests/serve", "src/concur/serve")
    )
    assert_none(tests - source, "move these tests to the folder of the package that they test")
