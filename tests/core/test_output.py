"""`AtomicFile` shows the old file or the whole new one, and leaves nothing else behind."""

import os
from pathlib import Path

import pytest

from concur._internal.output import AtomicFile


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_a_failed_block_keeps_the_old_file(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"old")

    def write() -> None:
        with AtomicFile(tmp_path / "a") as out:
            out.file.write(b"new")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write()
    assert contents(tmp_path) == {"a": b"old"}


def test_a_file_that_appears_meanwhile_is_not_overwritten(tmp_path: Path) -> None:
    with pytest.raises(FileExistsError), AtomicFile(tmp_path / "a", overwrite=False):
        (tmp_path / "a").write_bytes(b"theirs")
    assert contents(tmp_path) == {"a": b"theirs"}


def test_data_is_private_and_synced_before_it_has_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, synced = tmp_path / ("long" * 63), []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd), path.exists())))
    with AtomicFile(path, mode=0o600, sync=True) as out:
        out.file.write(b"new")
    assert [(s.st_size, s.st_mode & 0o777, named) for s, named in synced] == [(3, 0o600, False)]
    assert contents(tmp_path) == {path.name: b"new"}
