"""Find out cheaply whether a path still leads to a file that is being written."""

import ctypes
import os
import struct
import sys

AT_FDCWD, STATX_INO = -100, 0x100
_RESULT = struct.Struct("=32xQ96xII112x")  # the inode and the device in `struct statx`
_Buffer = ctypes.c_char * _RESULT.size
_statx = getattr(ctypes.CDLL(None), "statx", None) if sys.platform == "linux" else None


def leads_to(path: str, file: os.stat_result) -> bool:
    """Return whether `path` names `file`. Raises OSError.

    Once a file's times have been read, Linux 6.13 and later record the next write's exact time,
    which slows its sync. Unlike `stat`, `statx` can leave the times out.
    """
    result = _Buffer()
    if _statx and not _statx(AT_FDCWD, os.fsencode(path), 0, STATX_INO, result):
        inode, major, minor = _RESULT.unpack(result)
        if (inode, os.makedev(major, minor)) == (file.st_ino, file.st_dev):
            return True
    return os.path.samestat(os.stat(path), file)
