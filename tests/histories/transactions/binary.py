"""Write histories in the binary formats of dbcop and Cobra."""

import struct


def dbcop(sessions):
    data = struct.pack("<5Q", 0, 2, 2, 1, 2) + 3 * (struct.pack("<Q", 2) + b"hi")
    data += struct.pack("<Q", len(sessions))
    for steps in sessions:
        data += struct.pack("<2Q", 1, len(steps))
        data += b"".join(struct.pack("<BQQB", f == "w", key, value, 1) for f, key, value in steps)
        data += b"\1"
    return data


def cobra(steps):
    data = b"S" + struct.pack(">Q", 3)
    for f, key, write in steps:
        data += b"W" if f == "w" else b"R" + struct.pack(">Q", 0)
        data += struct.pack(">3Q", write or 0xBEBEEBEE, key, 99)
    return data + b"C" + struct.pack(">Q", 3)
