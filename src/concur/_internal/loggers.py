"""Loggers whose records cannot forge a log line or control a terminal."""

import logging
from contextlib import suppress

from concur._internal.text import plain


def get_logger(name: str) -> logging.Logger:
    """Return the logger `name`, which escapes each record before any handler sees it.

    A message becomes one printable line, and a traceback is indented below it. Every logger needs
    its own filter, because a record does not pass the filters of its logger's ancestors.
    """
    logger = logging.getLogger(name)
    logger.addFilter(_escape)
    return logger


def _escape(record: logging.LogRecord) -> bool:
    with suppress(Exception):  # the handler reports a message that cannot be formatted
        if not (message := record.getMessage()).isprintable():
            record.msg, record.args = plain(message), ()
    if record.exc_info:
        lines = logging.Formatter().formatException(record.exc_info).split("\n")
        record.exc_text = "\n".join(f"  {plain(line)}" for line in lines)
    return True
