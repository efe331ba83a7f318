"""HTTP/1.1 of the JSON gateway."""

import asyncio
import json
from random import Random

from concur.serve.etcd.api import JSON_METHODS
from concur.serve.etcd.json_codec import JsonCodec
from tests.polling import async_until
from tests.scale import scaled
from tests.serve.etcd.fuzzing import mutated, pieces, random_message
from tests.serve.etcd.wire import post, responses_in, run, served
from tests.serve.sites import on_each_loop

BODY = {"key": "aw==", "value": "dg=="}
PUT = post("/v3/kv/put", BODY)


def get(path, method="GET"):
    return f"{method} {path} HTTP/1.1\r\nHost: node\r\n\r\n".encode()


async def next_chunk(reader):
    size = int(await reader.readline(), 16)
    return (await reader.readexactly(size + 2))[:-2]


@on_each_loop
def test_pipelined_requests_are_answered_in_order_after_a_half_close(tmp_path, play):
    async def main():
        async with served(tmp_path) as nodes:
            data = PUT + get("/version") + post("/v3/kv/put", b"{") + PUT + get("/health")
            found = responses_in(await nodes.exchange(data + PUT[:-1]))
            assert [status for status, _ in found] == [200, 200, 400, 200, 200]
            assert [found[at][1]["header"]["revision"] for at in (0, 3)] == ["2", "3"]
            assert found[4][1]["health"] == "true"
            renewal = await nodes.json("/v3/lease/keepalive", {"ID": 7})
            assert renewal[1]["result"]["ID"] == "7"

    play(main)


def test_a_connection_is_kept_alive_and_a_request_may_come_byte_by_byte(tmp_path):
    chunked = b"POST /v3/kv/put HTTP/1.1\r\nHost: n\r\nTransfer-Encoding: chunked\r\n\r\n"
    chunked += b'4\r\n{"ke\r\na\r\ny":"aw=="}\r\n0\r\nTrailer: x\r\n\r\n'

    async def main():
        async with served(tmp_path) as nodes:
            reader, writer = await nodes.socket()
            for revision, request in enumerate((PUT, chunked, PUT), 2):
                for byte in request:
                    writer.write(bytes([byte]))
                    await asyncio.sleep(0)
                assert b'"revision":"%d"' % revision in await reader.readuntil(b"}}")

    run(main())


def test_continue_head_upgrade_and_http_1_0(tmp_path):
    async def main():
        async with served(tmp_path) as nodes:
            reader, writer = await nodes.socket()
            head, end, body = post("/v3/kv/put", BODY, "Expect: 100-continue").partition(
                b"\r\n\r\n"
            )
            writer.write(head + end)
            assert (await reader.readuntil(end)).startswith(b"HTTP/1.1 100")
            writer.write(body)
            assert (await reader.readuntil(b"}}")).startswith(b"HTTP/1.1 200")

            writer.write(get("/version", "HEAD") + post("/v3/kv/put", BODY, "Upgrade: h2c"))
            assert b"Content-Length" in await reader.readuntil(end)
            assert (await reader.readuntil(b"}}")).startswith(b"HTTP/1.1 200")

            writer.write(post("/v3/kv/put", BODY, version="1.0"))
            assert responses_in(await reader.read())[0][1]["header"]["revision"] == "4"

    run(main())


@on_each_loop
def test_each_chunk_of_a_watch_has_one_message_and_a_close_ends_it(tmp_path, play):
    async def main():
        async with served(tmp_path) as nodes:
            client, (reader, writer) = await nodes.grpc(), await nodes.socket()
            writer.write(
                post("/v3/watch", {"create_request": {"key": "AA==", "range_end": "AA=="}})
            )
            assert b"Transfer-Encoding: chunked" in await reader.readuntil(b"\r\n\r\n")
            assert json.loads(await next_chunk(reader))["result"]["created"] is True
            keys = await client.fill([b"%d" % n for n in range(400)], b"v" * 3000)
            count = 0
            while count < len(keys):
                result = json.loads(await next_chunk(reader))["result"]
                assert "created" not in result
                count += len(result["events"])
            assert count == len(keys)
            writer.close()
            await async_until(lambda: not nodes.gateway().watches.count)

    play(main)


def test_a_bad_request_gets_a_status_and_one_line(tmp_path):
    cases = [
        (b"what is this\r\n\r\n" + b"x" * 1_000_000, 400, "malformed HTTP"),
        (b"GET / HTTP/1.1\r\nHost: " + b"x" * 400_000, 400, "malformed HTTP"),
        (post("/v3/kv/put", b" " * 4_000_000), 400, "etcdserver: request is too large"),
        (post("/v3/kv/put", b"{}{}"), 400, "2 JSON objects"),
        (post("/v3/kv/put", b""), 400, "etcdserver: key is not provided"),
        (post("/v3/watch", b""), 400, "the body is empty"),
        (post("/v3/watch", b"{}" * 513), 400, "expected at most 512"),
        (post("/v3/kv/put", BODY, "Origin: null"), 403, "web pages"),
        (post("/v3/lease/revoke", {"ID": 1}), 404, "requested lease not found"),
        (get("/v3/kv/put"), 501, "expects POST"),
        (get("/version", "CONNECT"), 501, "expects GET"),
        (get("/v2/keys"), 501, "only the v3 API"),
    ]

    async def main():
        async with served(tmp_path) as nodes:
            for request, status, text in cases:
                ((found, body),) = responses_in(await nodes.exchange(request))
                assert found == status
                assert text in body["message"]
            assert b"does not use TLS" in await nodes.exchange(b"\x16\x03\x01\x02\x00")
            assert nodes.gateway().revision == 1

    run(main())


def test_no_input_fails_a_connection_or_leaves_anything_behind(tmp_path):
    extras = "Expect: 100-continue", "Connection: close", "Upgrade: h2c", "Accept: */*"

    def request(rng):
        path, method = rng.choice(list(JSON_METHODS.items()))
        body = JsonCodec().encode(random_message(rng, method.request))
        path = rng.choice([f"/v3/{path}"] * 5 + ["/health?serializable=true", "/version"])
        data = post(path, body, rng.choice(extras), version=rng.choice(["1.1"] * 5 + ["1.0"]))
        verb = rng.choice([b"POST"] * 9 + [b"HEAD", b"CONNECT", b"GET"])
        return mutated(rng, verb + data[4:]) if rng.random() < 0.3 else verb + data[4:]

    async def session(nodes, rng):
        reader, writer = await nodes.socket()
        try:
            for piece in pieces(rng, b"".join([request(rng) for _ in range(3)])):
                writer.write(piece)
                await writer.drain()
                await asyncio.sleep(0)
            writer.write_eof()
            return await reader.read()
        except OSError:  # the node has closed the connection after an earlier request
            return b""

    async def main():
        async with served(tmp_path) as nodes:
            for first in range(0, scaled(100, 3000), 50):
                found = await asyncio.gather(
                    *[session(nodes, Random(first + n)) for n in range(50)]
                )
                for response in b"".join(found).split(b"HTTP/1.1 500")[1:]:  # etcd gives these 500
                    error = response.partition(b'"error":"')[2]
                    assert error.startswith(
                        (b"election: no", b"mutex: session", b'\\"leader\\" field')
                    )
                await nodes.leave()
            assert nodes.gateway().counters["calls"] > 20

    run(main())
