"""Ask the allocators of glibc and CPython how much freed memory they keep for reuse.

An allocator that does not tell counts as keeping nothing, which errs on the side of caution.
"""

import ctypes
import re
from functools import cache
from typing import Any

_REPORT_BYTES = 64 << 10
_FREE_LINES = re.compile(rb"(?:in available blocks|unused pools \* \d+ bytes) *= *([\d,]+)")


class _MallocInfo(ctypes.Structure):
    """glibc's `struct mallinfo2`, in which `free` is `fordblks`."""

    _fields_ = (("_", ctypes.c_size_t * 8), ("free", ctypes.c_size_t), ("top", ctypes.c_size_t))


def reusable_bytes() -> int:
    """Return the bytes that are free within both allocators. Linux only."""
    mallinfo = _function("mallinfo2", _MallocInfo)
    return (mallinfo().free if mallinfo else 0) + _free_small_blocks()


def _free_small_blocks() -> int:
    """Read the report of `sys._debugmallocstats`, which itself can only print it."""
    write_report = _function("_PyObject_DebugMallocStats", ctypes.c_int)
    report = ctypes.create_string_buffer(_REPORT_BYTES)
    opened = _function("fmemopen", ctypes.c_void_p)
    if not (write_report and (file := opened(report, ctypes.c_size_t(_REPORT_BYTES - 1), b"w"))):
        return 0
    write_report(ctypes.c_void_p(file))
    _function("fclose", ctypes.c_int)(ctypes.c_void_p(file))
    return sum([int(number.replace(b",", b"")) for number in _FREE_LINES.findall(report.value)])


@cache
def _function(name: str, result: Any) -> Any:
    """Return a C function of this process that keeps the interpreter's lock, or None."""
    function = getattr(ctypes.PyDLL(None), name, None)
    if function is not None:
        function.restype = result
    return function
