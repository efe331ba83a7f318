"""XREADGROUP with BLOCK, and the pops of several elements, on a gateway that the test controls."""

import pytest

from concur.effects import Indefinite
from tests.machines.redis_helpers import command, result
from tests.serve.redis.blocking import Node
from tests.serve.redis.blocking import node as node
from tests.serve.redis.gateways import request

CREATE = command("xgroup create x g $ mkstream")


def consumer(node, name, options="block 0"):
    return node.blocked(*f"xreadgroup group g {name} count 1 {options} streams x >".split())


def test_consumers_wait_without_writing_and_are_served_in_order(node):
    node.remote(CREATE)
    clients = [consumer(node, name) for name in "abc"]
    impatient = consumer(node, "d", "block 500")
    node.pause(5000)
    assert (node.writes, impatient.received()) == (0, b"*-1\r\n")
    node.remote(command("xadd x 1 f v"), command("xadd x 2 f v"))
    node.run()
    assert [each.received()[27:30] for each in clients] == [b"1-0", b"2-0", b""]
    assert node.writes == 1
    assert node.client().ask("xpending", "x", "g", "idle", 1, "-", "+", 9) == b"*0\r\n"


@pytest.mark.parametrize("change", ["del x", "set x 1", "xgroup destroy x g", "flushall"])
def test_a_consumer_is_released_when_its_group_ends(node, change):
    node.remote(CREATE)
    client = consumer(node, "a")
    node.remote(command(change))
    node.run()
    assert client.received().startswith(b"-NOGROUP ")


@pytest.mark.parametrize("is_spare", [False, True])
def test_a_replica_without_the_group_only_delays_a_consumer(monkeypatch, is_spare):
    node = Node(monkeypatch, gets_log=lambda: not is_spare)
    node.lagging = node.state
    node.remote(CREATE)
    client = consumer(node, "a")
    node.pause(1000)
    assert (node.writes, client.received()) == (0, b"")
    node.lagging = node.lagging if is_spare else None
    node.remote(command("xadd x 1 f v"))
    node.pause(200)
    assert b"1-0" in client.received()


@pytest.mark.parametrize(
    ("waits", "writes", "reads"),
    [
        ("blmpop 0 2 a q left count 2", "rpush q x y z", "lrange q 0 -1"),
        ("blmpop 0 2 a q right count 2", "rpush q x y z", "lrange q 0 -1"),
        ("bzmpop 0 2 a q max count 2", "zadd q 1 x 2 y 3 z", "zrange q 0 -1"),
    ],
)
def test_all_elements_are_put_back_if_the_client_has_left(node, waits, writes, reads):
    client = node.client()
    node.remote(command(writes))
    client.send(request(*waits.split()))
    node.turn()
    client.connection.abort()
    node.run()
    assert node.gateway.counters["returned_elements"] == 2
    assert result(node.state, reads) == (b"x", b"y", b"z")


def test_wait_confirms_nothing_after_a_failed_write(node):
    client = node.client()
    client.send(request("set", "k", 1) + request("wait", 1, 0))
    node.turn()
    node.fail(Indefinite("timeout"))
    node.run()
    codes = [line.split()[0] for line in client.received().splitlines()]
    assert codes == [b"-INDEFINITE", b"-TRYAGAIN"]


def test_a_client_counts_as_blocked_once_it_has_found_nothing(node):
    node.client().send(request("xread", "block", 0, "streams", "x", "$"))
    assert b"blocked_clients:0" in node.client().ask("info")  # an XADD now could precede `$`
    assert b"blocked_clients:1" in node.client().ask("info")
