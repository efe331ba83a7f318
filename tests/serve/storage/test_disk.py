"""`Disk` on real files. Crash behaviour is tested in test_journal.py."""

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
