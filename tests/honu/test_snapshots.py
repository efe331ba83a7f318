"""`read_snapshot` of the built-in engines. `check_engine` compares it with a model."""

from contextlib import closing

import pytest

from concur import honu
from concur.honu.engines import engine_class
from concur.honu.engines.base import transaction
from tests.honu.helpers import ENGINES


@pytest.mark.parametrize("name", ENGINES)
def test_a_snapshot_outlasts_a_large_commit_and_ends_with_its_engine(tmp_path, name):
    with closing(engine_class(name)(tmp_path, False)) as engine:
        assert engine.has_snapshots
        with transaction(engine) as table:
            table.put(b"1", b"old")
        with engine.read_snapshot() as snapshot:
            with transaction(engine) as table:
                for number in range(1000):
                    table.put(b"%d" % number, b"new")
            assert snapshot.scan(b"", None, 9) == [(b"1", b"old")]
            engine.close()
            with pytest.raises(honu.Closed):
                snapshot.get(b"1")
