"""Repair the header `:authority` of etcd's 3.4 client, which puts a whole URL there in some calls.

libnghttp2 rejects the slashes, and ngh2 cannot turn that check off. They are replaced by hyphens
before it sees them. The text keeps its length, also in HPACK's Huffman code (RFC 7541, appendix B),
so the frame keeps its size and the two sides' header tables stay equal. The gateway does not read
the header.
"""

PREFACE_BYTES, FRAME_HEAD_BYTES = 24, 9
FRAME_BYTES_MAX = 1 << 14
HEADERS = 1

_CODES = {
    "h": "100111", "t": "01001", "p": "101011", "s": "01000", ":": "1011100", "/": "011000",
    "-": "010110",
}  # fmt: skip


def _huffman(text: str, more_bits: str) -> bytes:
    """Return the whole bytes at the start of the code of `text`, followed by `more_bits`."""
    bits = "".join(map(_CODES.__getitem__, text)) + more_bits
    return int(bits[: len(bits) // 8 * 8], 2).to_bytes(len(bits) // 8)


_REPLACEMENTS = {
    _huffman("http://", ""): _huffman("http:--", ""),  # the bit that is cut off is 0 in both
    **{_huffman("https://", bits): _huffman("https:--", bits) for bits in ("00", "01", "10", "11")},
    b"://": b":--",
}


class AuthorityRepair:
    """Filters a connection's input, until a first request shows that it is not `needed`."""

    def __init__(self) -> None:
        self.needed = True
        self._repaired = False
        self._rest, self._skip = b"", PREFACE_BYTES

    def __call__(self, data: bytes) -> bytes:
        """Return the input so far, except for the start of a frame that may need the repair."""
        buffer = bytearray(self._rest + data)
        at = self._skip
        while self.needed and at + FRAME_HEAD_BYTES <= len(buffer):
            start, size = at + FRAME_HEAD_BYTES, int.from_bytes(buffer[at : at + 3])
            if buffer[at + 3] == HEADERS and size <= FRAME_BYTES_MAX:
                if start + size > len(buffer):
                    break
                block = given = bytes(buffer[start : start + size])
                for wrong, right in _REPLACEMENTS.items():
                    block = block.replace(wrong, right)
                buffer[start : start + size] = block
                self.needed = self._repaired = self._repaired or block != given
            at = start + size
        end = min(at, len(buffer)) if self.needed else len(buffer)
        self._rest, self._skip = bytes(buffer[end:]), at - end
        return bytes(buffer[:end])
