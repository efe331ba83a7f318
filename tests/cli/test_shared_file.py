"""One node file serves all nodes, in every command."""

import re
from pathlib import Path

import pytest

from concur.errors import BadInput
from concur.protocols.raft import Raft
from concur.serve.config import Listen, read, read_own
from concur.serve.local import make
from concur.serve.members.description import describe
from tests.cli.helpers import concur_json, refused
from tests.serve.backup.stored import STORED

SHARED = """
cluster = "c"
protocol = "raft"
directory = "${HOME}/{node}"
nodes = { a = "127.0.0.1:1", b = "[::1]:2" }
listen = { admin = "{host}:3", redis = { a = "", b = "{host}:4" } }
security.token_file = "{node}.token"
groups.g = { protocol = "raft", directory = "g-{node}" }
"""
ADMIN = "snapshot,limits,leader a,members a,add c c:1,move a a:1,remove a,switch raft,backup f"


@pytest.fixture(autouse=True)
def file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("CONCUR_NODE", raising=False)
    Path("node.toml").write_text(SHARED)
    return Path("node.toml")


def test_each_node_gets_its_own_paths_and_addresses(file, monkeypatch):
    assert read_own(file, "a").listen == Listen(admin="127.0.0.1:3")
    monkeypatch.setenv("CONCUR_NODE", "b")
    b = read_own(file)
    assert (b.node, b.listen) == ("b", Listen(admin="[::1]:3", redis="[::1]:4"))
    assert (b.directory, b.groups["g"].directory) == ("${HOME}/b", "g-b")
    assert b.security.token_file == "b.token"


@pytest.mark.parametrize(
    "command",
    [
        *("serve --config", "status --dir", "inspect", "recover", f"restore {STORED} --config"),
        *(f"admin {words} --dir" for words in ADMIN.split(",")),
    ],
    ids=lambda command: command[:12],
)
def test_every_command_needs_exactly_one_name(command, file, monkeypatch):
    words = *command.split(), "node.toml"
    assert "pass --node or set CONCUR_NODE to one of a, b" in refused(*words)
    assert "has no node 'c'" in refused(*words, "--node", "c")
    file.write_text('node = "a"' + re.sub(r"{node}|listen.*", "", SHARED))
    assert "node 'a', but --node is 'b'" in refused(*words, "--node", "b")
    monkeypatch.setenv("CONCUR_NODE", "b")
    assert "node 'a', but CONCUR_NODE is 'b'" in refused(*words)
    assert "--node 'a', but CONCUR_NODE is 'b'" in refused(*words, "--node", "a")


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("{node}.token", "{name}.token", "security: token_file has {name}, expected {node} or"),
        ("{node}.token", "{{ node }}", "has {{ node }}"),
        ('a = "", ', "", "listen: redis has values for b, expected one for each of a, b"),
        ("cluster", 'node = "a"\ncluster', "directory has a placeholder, but the file sets node"),
        ("nodes = ", "# ", "expected [nodes]"),
        ('"127.0.0.1:1"', "1", "Expected `str`, got `int`"),
    ],
)
def test_a_mistake_is_named(file, old, new, error):
    file.write_text(SHARED.replace(old, new))
    with pytest.raises(BadInput, match=re.escape(error)):
        read_own(file, "a")


def test_storage_whose_name_looks_like_a_placeholder_still_opens(file):
    file.write_text('node = "a"' + SHARED.partition("listen")[0].replace("${HOME}/", ""))
    Path("{node}").mkdir()
    assert read(file).directory == "{node}"


def test_a_client_needs_no_name(file):
    assert describe(str(file)).listed_now() == {"a": "127.0.0.1:1", "b": "[::1]:2"}


def test_in_a_local_cluster_only_the_option_selects(monkeypatch):
    monkeypatch.setenv("CONCUR_NODE", "db1")
    make(Path("up"), Raft(), 3, "kv", 0)
    assert len(concur_json("inspect", "up")["items"]) == 3
    assert [row["node"] for row in concur_json("inspect", "up", "--node", "r2")["items"]] == ["r2"]
    assert "expected a node file" in refused("inspect", "up/r1/storage", "--node", "r2")
