"""Stock Redis clients against the gateway on a real socket, and a comparison with redis-server."""

import asyncio
import subprocess
import time
from typing import Any

import pytest
import redis.asyncio
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.scale import scaled
from tests.serve.redis.gateways import Rig, request, wall_ms
from tests.serve.redis.servers import DEADLINE_S, END, FUTURE, RealRedis, serving, tool
from tests.serve.redis.servers import real as real


async def output(*command: str, typed: str = "") -> str:
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    printed, _ = await process.communicate(typed.encode())
    return printed.decode()


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_does_what_it_does_with_redis(protocol: int) -> None:
    async def use(port: int) -> None:
        client = redis.asyncio.Redis(
            host="127.0.0.1", port=port, protocol=protocol, password="secret",
            decode_responses=True, client_name="test",
        )  # fmt: skip
        assert await client.ping()
        assert await client.set("a", "1", ex=100)
        assert await client.set("a", "2", nx=True) is None
        assert await client.ttl("a") in (99, 100)
        assert await client.get("none") is None
        assert await client.incrby("a", 41) == 42
        assert await client.mset({"b": "x", "c": "\u00e9"})
        assert await client.mget("a", "b", "c", "d") == ["42", "x", "\u00e9", None]
        assert sorted([key async for key in client.scan_iter(match="[bc]", count=1)]) == ["b", "c"]
        assert await client.delete("b", "c", "d") == 2
        assert await client.execute_command("CAS", "a", "42", "43") == 1
        pipeline = client.pipeline(transaction=True)
        pipeline.set("n", 1).incr("n").get("n").get("none")
        assert await pipeline.execute() == [True, 2, "2", None]
        with pytest.raises(redis.ResponseError, match="unknown command 'PFADD'"):
            await client.pfadd("a", "b")
        with pytest.raises(redis.ResponseError, match="not an integer"):
            await client.set("s", "x") and await client.incr("s")
        assert (await client.info())["leader"] == "r1"
        assert await client.client_getname() == "test"
        assert (await client.command())["get"]["first_key_pos"] == 1
        with pytest.raises(redis.ResponseError, match="too large: an argument of 9437184 bytes"):
            await client.set("large", b"x" * (9 << 20))
        assert await client.get("large") is None
        await client.aclose()
        wrong = redis.asyncio.Redis(host="127.0.0.1", port=port, password="wrong", retry=None)
        with pytest.raises(redis.AuthenticationError):
            await wrong.ping()
        await wrong.aclose()

    serving(use, password="secret")


def test_redis_py_sees_a_key_expire() -> None:
    async def use(port: int) -> None:
        client = redis.asyncio.Redis(host="127.0.0.1", port=port)
        await client.set("a", "1", px=50)
        assert await client.get("a") == b"1"
        until = time.monotonic() + DEADLINE_S
        while await client.get("a") is not None:
            assert time.monotonic() < until
        await client.aclose()

    serving(use)


def test_redis_cli_talks_to_the_gateway() -> None:
    cli = tool("redis-cli")

    async def use(port: int) -> None:
        reply = await output(
            cli, "-3", "-p", str(port),
            typed='SET a "x y"\nGET a\nMGET a b\nCAS a "x y" z\nHELLO 3\nGET\n'
            "MULTI\nINCR n\nEXEC\n",
        )  # fmt: skip
        lines = reply.splitlines()
        assert lines[:3] == ["OK", "x y", "x y"]
        assert "server redis" in reply
        assert "wrong number of arguments for 'get' command" in reply
        assert "\n".join(lines).rstrip().endswith("OK\nQUEUED\n1")
        assert sorted((await output(cli, "-p", str(port), "--scan")).split()) == ["a", "n"]

    serving(use)


def test_redis_benchmark_runs_against_the_gateway() -> None:
    benchmark = tool("redis-benchmark")

    async def use(port: int) -> None:
        reply = await output(
            benchmark, "-p", str(port), "-n", scaled("400", "2000"), "-c", "20", "-P", "4",
            "-r", "100", "--csv",
            "-t", "ping_inline,ping_mbulk,set,get,incr,mset",
        )  # fmt: skip
        assert "ERR" not in reply
        names = [line.split(",")[0].strip('"') for line in reply.splitlines() if line[:1] == '"']
        measured = ["PING_INLINE", "PING_MBULK", "SET", "GET", "INCR", "MSET (10 keys)"]
        assert names[-6:] == measured

    serving(use)


def test_redis_cli_shows_statistics() -> None:
    cli = tool("redis-cli")

    async def use(port: int) -> None:
        await output(cli, "-p", str(port), typed="MSET a 1 b 2\nSELECT 3\nSET c 3\n")
        process = await asyncio.create_subprocess_exec(
            tool("stdbuf"), "-oL", cli, "-p", str(port), "--stat", stdout=subprocess.PIPE
        )
        assert process.stdout is not None
        try:
            lines = [await process.stdout.readline() for _ in range(3)]
        finally:
            process.kill()
            await process.communicate()
        keys, memory, _, blocked, requests, *_ = lines[2].split()
        assert (keys, memory[-1:] in b"BK", blocked, int(requests) >= 3) == (b"3", True, b"0", True)

    serving(use)


def test_garbage_and_partial_requests_do_not_affect_other_clients() -> None:
    async def use(port: int) -> None:
        writers = []
        for data in (b"*3\r\n$3\r\nset\r\n", b"*1\r\n$2147483648\r\n", b"\x16\x03\x01\x02", b""):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(data)
            writers.append((reader, writer))
        assert (await writers[1][0].read()) == b"-ERR Protocol error: invalid bulk length\r\n"
        client = redis.asyncio.Redis(host="127.0.0.1", port=port)
        assert await client.set("a", "1")
        await client.aclose()
        for _, writer in writers:
            writer.close()

    serving(use)


# --- differential ---------------------------------------------------------------------------------


keys = st.sampled_from(["a", "b", "c"])
values = st.sampled_from(["", "0", "1", "-7", "9223372036854775807", "x", "01", "a b\r\n", "1.5"])
amounts = st.sampled_from(["1", "-1", "5", "x", "9223372036854775807", "-9223372036854775808"])
times = st.sampled_from([str(FUTURE), str(FUTURE + 5), "1", "0", "-1", "x", "99999999999999999"])
past = st.sampled_from(["0", "-5", "x"])  # two clocks would not agree on when else a key expires
options = st.lists(st.sampled_from(["NX", "xx", "GET", "KEEPTTL", "EX", "zz"]), max_size=2)


def words(name: str, *parts: st.SearchStrategy[Any]) -> st.SearchStrategy[tuple[Any, ...]]:
    return st.tuples(st.just(name), *parts)


def many(name: str, least: int, *parts: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    each = st.tuples(*parts)
    return st.lists(each, min_size=least, max_size=3).map(
        lambda found: (name, *[word for group in found for word in group])
    )


def with_options(name: str, *parts: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.tuples(st.tuples(st.just(name), *parts), options).map(lambda two: (*two[0], *two[1]))


counts = st.sampled_from(["5", "0", "-1", "x"])
indexes = st.integers(-5, 5)
fields = st.sampled_from(["f", "g"])
fractions = st.sampled_from(["0.1", "-1.5", "1000.1", "5e3", ".5", "1e-20", "1e30", "x", " 1", ""])
expiry_words = st.lists(st.sampled_from(["nx", "XX", "GT", "lt", "zz"]), max_size=2)
any_request = st.one_of(
    words("get", keys), words("SET", keys, values), with_options("set", keys, values),
    words("set", keys, values, st.sampled_from(["EXAT", "exat"]), times),
    words("set", keys, values, st.just("pxat"), st.just(str(FUTURE * 1000 + 7))),
    words("setnx", keys, values), words("getset", keys, values), words("getdel", keys),
    words("append", keys, values), words("strlen", keys),
    words("incr", keys), words("decr", keys), words("incrby", keys, amounts),
    words("decrby", keys, amounts),
    many("mget", 0, keys), many("mset", 0, keys, values), many("msetnx", 1, keys, values),
    many("mset", 1, keys), many("del", 0, keys), many("unlink", 1, keys), many("exists", 1, keys),
    many("touch", 1, keys), words("type", keys), words("dbsize"),
    st.tuples(st.tuples(st.just("expireat"), keys, times), expiry_words).map(
        lambda two: (*two[0], *two[1])
    ),
    words("pexpireat", keys, times), words("expiretime", keys), words("pexpiretime", keys),
    words("persist", keys), words("ttl", st.just("none")), words("setex", keys, past, values),
    words("psetex", keys, past, values), words("expire", keys, past),
    words("keys", st.just("none*")), words("ping"), words("echo", values),
    words("select", st.sampled_from(["0", "1", "16", "x"])), words("flushdb"),
    words("getex", keys), words("getex", keys, st.sampled_from(["persist", "zz"])),
    words("getex", keys, st.just("exat"), st.just(str(FUTURE))),
    words("getrange", keys, indexes, indexes), words("incrbyfloat", keys, fractions),
    words("rename", keys, keys), words("renamenx", keys, keys),
    many("watch", 1, keys), words("unwatch"), words("exec", keys),
    words("pexpireat", keys, st.just("9223372036854775807")),
    words("set", keys, values, st.just("exat"), times, st.just("exat"), times),
    words("hset", keys, fields, values), words("hmset", keys, fields, values, fields, values),
    words("hsetnx", keys, fields, values), words("hset", keys, fields, values, fields),
    words("hmget", keys, fields, fields), words("hdel", keys, fields, fields),
    *[words(name, keys, fields) for name in ("hget", "hexists", "hstrlen")],
    words("hincrby", keys, fields, amounts), words("hincrbyfloat", keys, fields, fractions),
    *[words(name, keys) for name in ("hlen", "llen", "lpop", "rpop")],
    words("hscan", keys, st.just("0"), st.just("match"), st.just("f*")),
    *[words(name, keys, values, values) for name in ("lpush", "rpush")],
    *[words(name, keys, indexes) for name in ("lpop", "rpop", "lindex")],
    *[words(name, keys, indexes, indexes) for name in ("lrange", "ltrim")],
    words("get"), words("incr", keys, keys), words("nothing", keys), words("scan", st.just("x")),
    words("scan", st.just("0"), st.just("match"), st.just("nothing")),
    words("scan", st.just("0"), st.just("match"), st.just("no*"), st.just("count"), counts),
    words("flushall"), words("multi"), words("exec"), words("discard"),
    words("hello", st.just("9")), words("config", st.just("get"), st.just("nothing")),
    words("client", st.just("setname"), st.sampled_from(["me", "a b"])),
    words("client", st.just("getname")),
)  # fmt: skip


@settings(
    max_examples=scaled(60, 300),
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(st.lists(any_request, max_size=25), st.sampled_from([2, 3]))
def test_replies_equal_those_of_redis(
    real: RealRedis, requests: list[tuple[Any, ...]], protocol: int
) -> None:
    # Redis counts a key that was set to expire in the past until it is accessed.
    looked = {("dbsize",): [("exists", "a", "b", "c"), ("dbsize",)]}
    requests = [each for one in requests for each in looked.get(one, [one])]
    real.ask_all([("reset",), ("flushall",), ("hello", protocol)])
    expected = real.ask_all([*requests, ("discard",)])
    rig = Rig(clock_ms=wall_ms)
    client = rig.client()
    client.ask("hello", protocol)
    client.received()
    client.send(b"".join(request(*words) for words in [*requests, ("discard",)]))
    client.send(request("echo", END))
    rig.run()
    assert client.received().split(b"\r\n") == expected.split(b"\r\n")
