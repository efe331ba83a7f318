"""The base class of history writers, which replace their target file atomically."""

from collections.abc import Iterable, Iterator
from typing import Self

from concur._internal.output import AtomicFile
from concur._internal.paths import FilePath, path_text
from concur.errors import BadInput
from concur.histories.formats.base import LINE_BYTES_MAX, plain
from concur.histories.history import Event


class HistoryWriter:
    """Write events to a temporary file that replaces `path` if the block ends without an error.

    A subclass implements `encode`.
    """

    def __init__(self, path: FilePath) -> None:
        self.path = path = path_text(path)
        try:
            self._out = AtomicFile(path, sync=True)
        except OSError as error:
            raise self._failure(error) from None

    def encode(self, events: Iterable[Event]) -> Iterator[bytes]:
        raise NotImplementedError

    def write(self, events: Iterable[Event]) -> None:
        """Append `events` to the file. Raises BadInput if they cannot be written."""
        try:
            for chunk in self.encode(events):
                if len(chunk) > LINE_BYTES_MAX <= max(map(len, chunk.split(b"\n"))):
                    problem = f"an event is too large, expected at most {LINE_BYTES_MAX >> 20} MiB"
                    raise BadInput(plain(f"{self.path}: {problem}"))
                self._out.file.write(chunk)
        except OSError as error:
            raise self._failure(error) from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        try:
            self._out.__exit__(*exc_info)
        except OSError as error:
            raise self._failure(error) from None

    def _failure(self, error: OSError) -> BadInput:
        reason = error.strerror or error
        return BadInput(plain(f"{self.path}: {reason}, expected a writable path"))
