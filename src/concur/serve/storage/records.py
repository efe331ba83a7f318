"""Read and write a storage directory's small JSON files, which have a version and a checksum."""

from typing import Any, Generic, TypeVar
from zlib import crc32

import msgspec

from concur.serve.storage.disk import Damaged, Disk, replace
from concur.serve.storage.identity import ADVICE, read_versioned

T = TypeVar("T")


class RecordFile(Generic[T]):
    """The file `name`, which holds a `kind` under the key `key`, in a format up to `format`."""

    def __init__(self, name: str, key: str, kind: type[T], format: int) -> None:
        self._name, self._key, self._format = name, key, format
        self._file: Any = msgspec.defstruct(key, [("format", int), (key, kind), ("checksum", str)])

    def write(self, disk: Disk, record: T, format: int | None = None) -> None:
        """Replace the file atomically and durably. Raises OSError."""
        data = msgspec.json.encode(self._file(format or self._format, record, _checksum(record)))
        replace(disk, self._name, data + b"\n")

    def read(self, disk: Disk) -> T | None:
        """Return the record, or None if there is no file. Raises Damaged, Mismatch or OSError."""
        file = read_versioned(disk, self._name, self._file, self._format)
        if file is None:
            return None
        record: T = getattr(file, self._key)
        if file.checksum != _checksum(record):
            raise Damaged(f"{disk}: {self._name} is damaged: checksum mismatch; {ADVICE}")
        return record


def _checksum(record: object) -> str:
    return f"{crc32(msgspec.json.encode(record)):08x}"
