"""An invalid configuration gets a one-line error with its location and the valid choices."""

from pathlib import Path

import pytest

from concur.errors import BadInput
from concur.serve.config import read

RIGHT = """
cluster = "orders"
node = "r1"
protocol = "raft"
directory = "r1"
[nodes]
r1 = "127.0.0.1:7101"
[listen]
redis = "127.0.0.1:6379"
"""


@pytest.mark.parametrize(
    ("right", "wrong", "words"),
    [
        ("cluster =", "clutser =", "unknown field 'clutser', expected one of cluster, node, "),
        ("node =", "group =", "unknown field 'group', expected one of cluster, node, "),
        ("redis =", "reddis =", "listen: unknown field 'reddis', expected one of peers, redis, "),
        (
            "[listen]",
            "[security]",
            "security: unknown field 'redis', expected one of certificate, ",
        ),
        ("[listen]\n", "[groups]\n", "groups[...]: Expected `object`, got `str`"),
        ('"127.0.0.1:6379"', "6379", "listen.redis: Expected `str`, got `int`"),
        ('directory = "r1"', "", "Object missing required field `directory`"),
    ],
)
def test_an_invalid_field_is_rejected_with_the_valid_ones(
    tmp_path: Path, right: str, wrong: str, words: str
) -> None:
    path = tmp_path / "r1.toml"
    path.write_text(RIGHT)
    assert read(path).cluster == "orders"
    path.write_text(RIGHT.replace(right, wrong))
    with pytest.raises(BadInput) as rejected:
        read(path)
    assert str(rejected.value).startswith(f"{path}: {words}")
    assert "\n" not in str(rejected.value)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_byte_order_mark_is_read(tmp_path, encoding):
    (tmp_path / "r1.toml").write_text(RIGHT, encoding)
    (tmp_path / "token").write_text("secret\n", "utf-8-sig")
    config = read(tmp_path / "r1.toml")
    assert (config.cluster, config.secret("token")) == ("orders", "secret")


def test_deep_nesting_is_bad_input(tmp_path):
    (tmp_path / "r1.toml").write_text("a = " + "[" * 5000)
    with pytest.raises(BadInput, match="nested too deeply"):
        read(tmp_path / "r1.toml")


def test_paths_are_expanded_as_in_a_shell(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("STATE", "/var/lib")
    monkeypatch.delenv("UNSET", raising=False)
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "r1.toml").write_text(RIGHT)
    config = read("~/etc/r1.toml")
    assert config.path("data") == tmp_path / "etc" / "data"
    assert config.path("~/data") == tmp_path / "data"
    assert config.path("$STATE/r1") == config.path("${STATE}/r1") == Path("/var/lib/r1")
    for wrong, words in (("$UNSET/r1", "UNSET is not set"), ("~no-user/x", "home"), ("\0", "NUL")):
        with pytest.raises(BadInput, match=words):
            config.path(wrong)
    unexpanded = tmp_path / "etc" / "~" / "data"  # storage that an earlier version created
    unexpanded.mkdir(parents=True)
    assert config.path("~/data") == unexpanded
