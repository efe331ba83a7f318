"""A site answers pulls from a snapshot, and keeps nothing for a member that has left."""

from concur import honu
from concur.honu.replication.site import Site
from concur.parts.engine import walk
from tests.honu.helpers import DEADLINE_S


def test_a_write_need_not_wait_for_the_answer_to_a_pull(site, monkeypatch):
    def answer(node, pull, answer=Site.answer):
        if node.id == a.address and a.get("during") is None:
            a.put("during", b"2")  # this would raise within a transaction
        return answer(node, pull)

    a = site("a")
    monkeypatch.setattr(Site, "answer", answer)
    a.put("x", b"1")
    b = site("b", peers=[a.address])
    for _ in range(2):
        b.wait_for_peers(timeout_s=DEADLINE_S)
    assert dict(b.iter()) == {"x": b"1", "during": b"2"}


def test_removing_a_member_deletes_what_it_had_announced(tmp_path):
    def announced():
        return a._store.read(lambda records: [key for key, _ in walk(records.table, b"mheard/")])

    with honu.open(tmp_path / "a", listen="127.0.0.1:0") as a:
        with honu.open(tmp_path / "b", listen="127.0.0.1:0", peers=[a.address]) as b:
            b.put("x", b"1")
            b.wait_for_peers(timeout_s=DEADLINE_S)
        assert announced() == [b"mheard/" + b.replica.encode()]
        a.remove_member(b.replica)
        assert announced() == []
