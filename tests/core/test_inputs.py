"""The bounded reader for TOML and JSON."""

import pytest

from concur._internal.inputs import DEPTH_MAX, parse_json, parse_toml, read_json, read_toml
from concur.errors import BadInput


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_files_are_read_with_any_byte_order_mark(tmp_path, encoding):
    (tmp_path / "a.toml").write_text('name = "São Paulo"\r\n', encoding)
    (tmp_path / "a.json").write_text('{"name": "São Paulo"}', encoding)
    assert read_toml(tmp_path / "a.toml", "a") == {"name": "São Paulo"}
    assert read_json(tmp_path / "a.json", "a") == {"name": "São Paulo"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("x=" + "[" * 100_000 + "]" * 100_000, "nested too deeply"),
        ("x=" + "[" * 150 + "]" * 150, "nested too deeply"),
        (".".join("a" * 100_000) + "=1", "a key with over 32 parts"),
        (" . ".join(['"a$"'] * 10_000) + "=1", "a key with over 32 parts"),
        ("x=" + "9" * 5000, "expected TOML"),
        ("x=", "expected TOML"),
    ],
    ids=["very deep", "deep", "dotted", "quoted", "long integer", "truncated"],
)
def test_bad_toml_is_rejected_in_one_line(text, message):
    with pytest.raises(BadInput, match=f"^here: .*{message}") as caught:
        parse_toml(text, "here")
    assert len(str(caught.value)) < 300


def test_json_nesting_is_bounded_and_brackets_in_strings_do_not_count():
    assert parse_json("[" * DEPTH_MAX + "]" * DEPTH_MAX, "here")
    assert parse_json('["\\"' + "[" * 500 + '"]', "here") == ['"' + "[" * 500]
    assert parse_json("[" + "[]," * 500 + "[]]", "here") == [[]] * 501
    with pytest.raises(BadInput, match="nested too deeply"):
        parse_json("[" * (DEPTH_MAX + 1) + "]" * (DEPTH_MAX + 1), "here")


def test_json_of_the_wrong_type_names_what_was_expected():
    with pytest.raises(BadInput, match=r"^here: Expected `int`.*, expected a list of seeds$"):
        parse_json('["a"]', "here", list[int], expected="a list of seeds")


def test_a_file_over_the_limit_is_rejected_before_it_is_parsed(tmp_path):
    (tmp_path / "a.json").write_text("not JSON " * 200)
    with pytest.raises(BadInput, match="too large, expected at most 1 KiB"):
        read_json(tmp_path / "a.json", "a", bytes_max=1024)
    with pytest.raises(BadInput, match="too large"):
        read_json("/dev/zero", "a")


def test_a_missing_file_is_bad_input(tmp_path):
    with pytest.raises(BadInput, match="No such file"):
        read_toml(tmp_path / "absent.toml", "a")
