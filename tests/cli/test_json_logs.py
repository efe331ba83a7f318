"""With --log-format json, everything on stderr is a record."""

import json
import subprocess
import sys

from tests.cli.helpers import refused

FAILING = """
import logging, warnings
import concur.cli, concur.serve.config

def fail(*_, **__):
    warnings.warn("old")
    logging.getLogger("asyncio").error("two\\nlines")
    logging.getLogger("asyncio").error("%d", "malformed")
    1 / 0

concur.serve.config.read_own = fail
concur.cli.main()
"""


def run(*program):
    command = [sys.executable, *program, "serve", "--config=absent", "--log-format=json"]
    done = subprocess.run(command, capture_output=True)
    return done.returncode, [json.loads(line) for line in done.stderr.splitlines()]


def test_bad_input_is_one_record():
    status, (record,) = run("-m", "concur")
    assert list(record) == ["time", "level", "node", "logger", "message"]
    assert (status, record["level"]) == (2, "ERROR")
    assert "absent: No such file" in record["message"]
    assert "expected text or json" in refused("serve", "--config=absent", "--log-format=xml")


def test_a_warning_and_a_traceback_are_one_record_each():
    status, (warning, foreign, malformed, crash, _) = run("-c", FAILING)
    assert (status, warning["level"], foreign["message"]) == (70, "WARNING", "two\nlines")
    assert "malformed" in malformed["message"]
    assert crash["exception"].startswith("Traceback")
    assert crash["exception"].endswith("ZeroDivisionError: division by zero")
