"""The compression that sites apply to small keys and to long questions about them."""

import zlib

from concur.errors import BadInput


class Zlib:
    """A `Compressor` that uses zlib's fastest level."""

    def compress(self, data: bytes) -> bytes:
        return zlib.compress(data, 1)

    def decompress(self, data: bytes, bytes_max: int) -> bytes:
        try:
            return zlib.decompressobj().decompress(data, bytes_max)
        except zlib.error as error:
            raise BadInput(f"malformed compressed data: {error}") from None
