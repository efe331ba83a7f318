"""`Tree` behaves as a list by position and as a sorted dict by key, whatever its shape."""

import random

import pytest

from concur.machines.redis import pages, tree
from concur.machines.redis.tree import EMPTY, Tree
from tests.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(2, 60)))
VALUES = (b"", b"a", b"b", b"long" * 10)


@pytest.fixture(autouse=True)
def narrow(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(tree, "WIDTH_MAX", 3 + seed % 3)
    monkeypatch.setattr(tree, "LEAF_BYTES_MAX", 30)


def flat(pairs: list[tuple[bytes, bytes]]) -> list[bytes]:
    return [part for pair in pairs for part in pair]


def depth(node: Tree) -> int:
    """Return the depth of all leaves, which must be the same, and check the widths."""
    if not node.children:
        assert node.size <= tree.WIDTH_MAX
        return 0
    assert len(node.children) <= tree.WIDTH_MAX
    assert all(node.children)
    (below,) = set(map(depth, node.children))
    return below + 1


@SEEDS
def test_by_position_it_is_a_list(seed: int) -> None:
    rng, held, model, depths = random.Random(seed), EMPTY, list[tuple[bytes, bytes]](), set()
    for step in range(scaled(80, 300)):
        start = rng.choice([0, len(model), rng.randint(0, len(model))])
        stop = min(start + rng.choice([0, 0, 1, 2, 9, 40]), len(model))
        new = [(b"%d" % step, rng.choice(VALUES)) for _ in range(rng.choice([0, 1, 1, 30]))]
        before, expected = held, flat(model)
        held, model[start:stop] = held.splice(start, stop, flat(new)), new
        assert (before.slice(), held.slice(), len(held)) == (expected, flat(model), len(model))
        depths.add(depth(held))
        start, stop = sorted(rng.randint(0, len(model)) for _ in range(2))
        assert held.slice(start, stop) == flat(model[start:stop])
        assert held.weight(start, stop) >= sum(map(len, flat(model[start:stop])))
        value = rng.choice(VALUES)
        found = [at for at in range(start, stop) if model[at][1] == value]
        assert list(held.positions_of(value, start, stop, False)) == found
        assert list(held.positions_of(value, start, stop, True)) == found[::-1]
    assert max(depths) >= 3
    assert held.splice(0, len(held)) is EMPTY


@SEEDS
def test_by_key_it_is_a_sorted_dict(seed: int) -> None:
    rng, held, model = random.Random(seed), EMPTY, dict[bytes, bytes]()
    keys = [b"", *[b"%d" % number for number in range(200)]]
    for step in range(scaled(100, 300)):
        values = (None, *VALUES) if step % 100 < 60 else (None,)
        changes = {key: rng.choice(values) for key in rng.sample(keys, rng.choice([0, 1, 3, 60]))}
        held = held.update(changes)
        model = {key: value for key, value in (model | changes).items() if value is not None}
        pairs = sorted(model.items())
        assert held.slice() == flat(pairs)
        assert held.first == min(model, default=b"")
        depth(held)
        for key in rng.sample(keys, 5):
            assert (held.get(key), held.rank(key)) == (model.get(key), sum(k < key for k in model))
        same = EMPTY.extend(flat(pairs))
        assert (same, hash(same)) == (held, hash(held))


@pytest.mark.parametrize("seed", [0])
def test_every_empty_key_is_the_same() -> None:
    other = b"x" * int("0")  # not the interpreter's shared empty string
    held = EMPTY.update({b"": b"1"}).update({other: b"2"})
    assert (held.slice(), held.get(other)) == ([b"", b"2"], b"2")
    assert pages.find(pages.with_value(b"", other, b"1"), other) == b"1"
