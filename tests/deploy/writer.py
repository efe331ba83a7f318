"""Write numbered keys until the file `stop` exists, and then read the acknowledged ones back."""

import itertools
import sys
import time
from contextlib import suppress
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


def connect(host):
    return redis.Redis(
        host, password=Path("certs/password").read_text().strip(), retry=Retry(NoBackoff(), 0),
        ssl=True, ssl_ca_certs="certs/ca.pem", ssl_check_hostname=True,
        socket_connect_timeout=1, socket_timeout=10,
    )  # fmt: skip


def main(hosts):
    numbers, acknowledged, hosts = itertools.count(), [], itertools.cycle(hosts)
    while not Path("stop").exists():
        with suppress(redis.RedisError), connect(next(hosts)) as client:
            for number in itertools.islice(numbers, 100):
                time.sleep(0.005)
                assert client.set(f"written:{number}", number)
                acknowledged.append(number)
                print(number, flush=True)
    for host in Path("stop").read_text().split():
        with connect(host) as client:
            assert client.get("greeting") == b"hello"
            for start in range(0, len(acknowledged), 1000):
                part = acknowledged[start : start + 1000]
                assert client.mget(f"written:{n}" for n in part) == [b"%d" % n for n in part]


if __name__ == "__main__":
    main(sys.argv[1:])
