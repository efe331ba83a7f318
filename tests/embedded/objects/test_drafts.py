"""Stored lists, dicts and sets behave like the built-in ones."""

import random

import pytest

from concur.embedded.objects import stored
from concur.embedded.objects.schema import Schema
from concur.embedded.objects.shapes import ANY
from tests.embedded.objects.operations import DICT, LIST, SET, outcome
from tests.scale import scaled


@pytest.mark.parametrize(("kind", "operations"), [(list, LIST), (dict, DICT), (set, SET)])
def test_random_operations_match_the_built_in_type(kind, operations):
    rng, schema = random.Random(1), Schema()
    model, node = kind(), schema.freeze(kind())
    for _ in range(scaled(400, 20_000)):
        draft, before = schema.open(node, ANY, 0), stored.encode(node)
        for operation in rng.choices(operations, k=4):
            i, j = rng.randint(-5, 5), rng.randint(-5, 5)
            assert outcome(operation, draft, i, j) == outcome(operation, model, i, j)
        assert stored.encode(node) == before
        node = schema.freeze(draft)
        assert stored.decode(stored.encode(node)) == node
        if kind is set:
            assert schema.thaw(node) == model
        else:
            assert repr(schema.thaw(node)) == repr(model)


def test_a_built_in_set_is_updated_in_place_from_a_stored_one():
    schema = Schema()
    mine = alias = {1}
    mine |= schema.open(schema.freeze({2}), ANY, 0)
    assert alias == {1, 2}
