"""The settings of a Python application, from its environment, and the job that it runs."""

import json
import os
import time
from pathlib import Path

NODES = [(node["host"], node["port"]) for node in json.loads(os.environ["JOBS_NODES"])]
SERVICE = os.environ["JOBS_SERVICE"]
"""The name to ask the nodes for as sentinels, or "" to connect to the only one."""


def perform(name: str) -> None:
    """Record the run in a file, so that the record does not depend on the store."""
    time.sleep(float(os.environ["JOBS_MS"]) / 1000)
    with Path(os.environ["JOBS_LEDGER"]).open("a") as ledger:
        ledger.write(f"{name} {time.time()}\n")
