"""A site under load, in a process of its own: `python -m tests.honu.worker PATH ADDRESS [PEER]`.

It writes until a line arrives on its input, and appends each acknowledged write to PATH.log. For
each line, it waits until the sites named there have caught up, and answers "done".
"""

import random
import select
import sys

from concur import honu
from tests.honu.helpers import DEADLINE_S

SHARED_KEYS = 20


def write(db, log):
    """Put or delete a key that all sites write, or put one that no other write touches."""
    value = random.randbytes(8).hex()
    key = f"shared/{random.randrange(SHARED_KEYS)}" if random.random() < 0.7 else f"once/{value}"
    deleting = key.startswith("shared/") and random.random() < 0.2
    ticket = db.delete(key) if deleting else db.put(key, value.encode())
    log.write(f"{key} {'-' if deleting else value} {ticket.encode()}\n".encode())


def main(path, address, *peers):
    options = {"advertise": address, "peers": peers, "maintenance_interval_s": 0.2}
    with honu.open(path, listen="127.0.0.1:0", **options) as db:
        print(db.replica, db._site.driver.network.bound, flush=True)
        with open(f"{path}.log", "ab", buffering=0) as log:
            while not select.select([sys.stdin], [], [], 0.004)[0]:
                write(db, log)
        for line in sys.stdin:
            if line.split():
                db.wait_for_peers(*line.split(), timeout_s=DEADLINE_S)
            print("done", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
