"""Loggers whose records cannot forge a log line or control a terminal."""

import logging
from contextlib import suppress
from typing import Any

from concur._internal.text import plain


def get_logger(name: str) -> logging.Logger:
    """Return the logger `name`, which escapes each record before any handler sees it.

    A message becomes one printable line. Every logger needs its own filter, because a record does
    not pass the filters of its logger's ancestors.
    """
    logger = logging.getLogger(name)
    logger.addFilter(_escape)
    return logger


def _escape(record: logging.LogRecord) -> bool:
    with suppress(Exception):  # the handler reports a message that cannot be formatted
        if not (message := record.getMessage()).isprintable():
            record.msg, record.args = plain(message), ()
    return True


def log_to_stderr(node: str = "", level: int = logging.WARNING) -> None:
    """Configure the logging of one of Concur's own processes, with indented tracebacks."""
    handler, name = logging.StreamHandler(), node and f"{node} ".replace("%", "%%")
    handler.setFormatter(_Formatter(f"%(asctime)s {name}%(levelname)s %(message)s"))
    logging.basicConfig(level=level, handlers=[handler])


class _Formatter(logging.Formatter):
    def formatException(self, ei: Any) -> str:  # noqa: N802
        return "\n".join(f"  {plain(line)}" for line in super().formatException(ei).split("\n"))
