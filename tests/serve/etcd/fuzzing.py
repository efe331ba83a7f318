"""Random messages, and random damage to bytes."""

from concur.serve.etcd.schema import pb

INTEGERS = 0, 0, 1, 2, 3, 60, -1, 1 << 53, (1 << 63) - 1, -(1 << 63)


def random_message(rng, kind, depth=4):
    """Return a message of the class `kind`, with about half of its fields set."""
    message = kind()
    for field in kind.DESCRIPTOR.fields:
        if rng.random() < 0.5 or (field.message_type and not depth):
            continue
        if field.is_repeated:
            values = [_value(rng, field, depth) for _ in range(rng.randrange(3))]
            message.MergeFrom(kind(**{field.name: values}))
        else:
            message.MergeFrom(kind(**{field.name: _value(rng, field, depth)}))
    return message


def _value(rng, field, depth):
    if field.message_type:
        return random_message(rng, getattr(pb, field.message_type.name), depth - 1)
    if field.enum_type:
        return rng.choice(field.enum_type.values).number
    return {
        field.TYPE_BOOL: rng.random() < 0.5,
        field.TYPE_BYTES: rng.choice([b"\0", b"a", b"z", rng.randbytes(rng.randrange(6))]),
        field.TYPE_STRING: rng.choice(["", "é\n", 'a"']),
        field.TYPE_INT64: rng.choice(INTEGERS),
        field.TYPE_UINT64: rng.choice(INTEGERS) % (1 << 64),
    }[field.type]


def mutated(rng, data):
    """Return `data` with a few bytes changed, dropped, inserted or repeated."""
    data = bytearray(data)
    for _ in range(rng.randint(1, 3)):
        at, other = rng.randrange(len(data) + 1), rng.randrange(len(data) + 1)
        new = rng.choice([b"", rng.randbytes(1), rng.randbytes(1), data[other : other + 12]])
        data[at : at + rng.choice([0, 1, len(new)])] = new
    return bytes(data)


def pieces(rng, data):
    """Split `data` at random places."""
    cuts = sorted(rng.choices(range(len(data) + 1), k=rng.randrange(8)))
    return [data[a:b] for a, b in zip([0, *cuts], [*cuts, len(data)], strict=True) if a < b]
