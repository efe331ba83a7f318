"""`Disk` on real files. Crash behaviour is tested in test_journal.py."""

import os
import random
from pathlib import Path

import pytest

from concur.serve.storage.disk import WRITE_BYTES_MAX, Disk


@pytest.mark.parametrize("size", [1, WRITE_BYTES_MAX, 3 * WRITE_BYTES_MAX + 1])
def test_what_is_written_in_pieces_is_there_whole_and_in_place(tmp_path: Path, size: int) -> None:
    disk, data = Disk(tmp_path), random.Random(size).randbytes(size)
    file = disk.create("file")
    disk.write(file, data, 512)
    disk.close(file)
    disk.release()
    assert disk.read("file") == bytes(512) + data


@pytest.mark.skipif(not hasattr(os, "O_NOATIME"), reason="needs Linux")
def test_checking_a_file_leaves_its_inode_unchanged(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    file = disk.create("file")
    disk.write(file, b"data", 0)
    os.utime(file, (1, 2))
    assert disk.is_in_place(file, "file", b"data", 0)
    assert os.fstat(file).st_atime == 1
    disk.close(file)
