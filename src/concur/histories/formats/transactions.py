"""Detect files of transactions without times, in order to reject them with a clear message.

These formats record sessions and the reads-from relation but no real time, so none of Concur's
checkers applies.
"""

import re

COBRA = re.compile(rb"S.{8}[WRC]", re.DOTALL)
PLUME = re.compile(rb"\s*[rw]\(-?\d+,-?\d+,\d+,-?\d+\)\s")
AWDIT = re.compile(rb"(?:\s*(?:[rw] \d+ \d+|-{3,}|={3,})\r?\n)+")


def looks_like_cobra(head: bytes) -> bool:
    """Detect big-endian records: S and a transaction number, its reads and writes, then C."""
    return COBRA.match(head) is not None


def looks_like_dbcop(head: bytes) -> bool:
    """Detect five small little-endian 64-bit numbers, followed by a length-prefixed string."""
    numbers = [int.from_bytes(head[i : i + 8], "little") for i in range(0, 48, 8)]
    return len(head) >= 48 and all(number < 1 << 32 for number in numbers) and b"\0" in head[:8]


def looks_like_plume(head: bytes) -> bool:
    """Detect lines of the form r(key,value,session,transaction) or w(...)."""
    return PLUME.match(head) is not None


def looks_like_awdit(head: bytes) -> bool:
    """Detect `r key value` and `w key value`, with --- between transactions, === between
    sessions.
    """
    return AWDIT.match(head) is not None
