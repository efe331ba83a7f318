"""Text from outside stays text in shell commands, TOML and logs."""

import io
import logging
import os
import subprocess
import tomllib
from pathlib import Path

import pytest

from concur._internal.loggers import _Formatter, get_logger
from concur._internal.text import shell_command, toml_comment, toml_text
from concur.errors import BadInput

ODD = ["", "a   b", "it's", '"$HOME" `id`', "a\nb", "-\x1b[2J%s\\n", "raft:x=[1,2]", "~", "a\x7fb"]


@pytest.mark.parametrize(("shell", "more"), [("sh", "caf\udce9"), ("bash", "end\n\n")])
def test_a_shell_reads_a_printed_command_as_its_words(shell, more):
    line = shell_command("printf", r"%s\0", *ODD, more, Path("-file"))
    assert line.isprintable()
    assert "  " not in line
    printed = subprocess.run([shell, "-c", line], capture_output=True, check=True).stdout
    assert os.fsdecode(printed).split("\0")[:-1] == [*ODD, more, "./-file"]


def test_toml_reads_back_whatever_its_names_and_comments_hold():
    values = {"table": {name: name for name in ODD}}
    text = toml_comment(*ODD, "\nforged = 1", "\udce9") + toml_text(values)
    assert tomllib.loads(text.encode().decode()) == values


@pytest.mark.parametrize("value", ["caf\udce9", None, "x" * (1 << 20)], ids=range(3))
def test_toml_that_could_not_be_read_is_refused_in_one_line(value):
    with pytest.raises(BadInput, match=r"^a\\nb: .*, expected .*\Z"):
        toml_text({"name": value}, "a\nb")


def test_all_handlers_get_escaped_messages_and_ours_indent_tracebacks():
    log, stream = get_logger("concur.test_text"), io.StringIO()
    log.addHandler(handler := logging.StreamHandler(stream))
    handler.setFormatter(_Formatter())
    try:
        raise ValueError("x\nERROR forged\x1b[2J")
    except ValueError:
        log.exception("peer %s left", "é\r\nERROR 100%\x9b")
    finally:
        log.removeHandler(handler)
    first, *rest = stream.getvalue().splitlines()
    assert first == r"peer é\r\nERROR 100%\x9b left"
    assert rest[-2:] == ["  ValueError: x", r"  ERROR forged\x1b[2J"]


def test_a_users_formatter_still_formats_exceptions():
    class Redacting(logging.Formatter):
        def formatException(self, ei):  # noqa: N802
            return "redacted"

    log, stream = get_logger("concur.test_text"), io.StringIO()
    log.addHandler(handler := logging.StreamHandler(stream))
    handler.setFormatter(Redacting())
    log.error("%s failed", "a\nb", exc_info=ValueError("secret"))
    log.removeHandler(handler)
    assert stream.getvalue() == "a\\nb failed\nredacted\n"
