"""The job that every library runs, and the loop of a producer process.

Jobs record their attempts in a file, so the record does not depend on the store under test.
"""

import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

URL = os.environ["JOBS_URL"]
LEDGER = Path(os.environ["JOBS_LEDGER"])
RESULT_S_MAX = 60


def perform(name: str) -> str:
    """Record an attempt and return the name in upper case. A retried job fails the first time."""
    fails = name.endswith("-retried") and f"{name} failed" not in LEDGER.read_text()
    with LEDGER.open("a") as ledger:
        ledger.write(f"{name} {'failed' if fails else 'done'} {time.time()}\n")
    if fails:
        raise RuntimeError("the first attempt fails")
    return name.upper()


def produce(enqueue: Callable[[str, int], Callable[[], object]]) -> None:
    """Answer each line `enqueue NAME DELAY_S` or `result NAME` of standard input with one line.

    `enqueue` returns a function that waits for the job's result.
    """
    results = {}
    for line in sys.stdin:
        verb, name, *delay_s = line.split()
        try:
            if verb == "enqueue":
                results[name] = enqueue(name, int(delay_s[0]))
            print("ok" if verb == "enqueue" else results[name](), flush=True)
        except Exception as exc:
            print(repr(exc), file=sys.stderr, flush=True)
            print("error", flush=True)
