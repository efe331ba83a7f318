"""Seeding sites, replacing a hub, resuming watches after a restore, and what errors advise."""

import shutil

import pytest

from concur import BadInput, honu
from concur.honu import identity
from tests.honu.helpers import DEADLINE_S, ENGINES, run
from tests.honu.sites import ANY_PORT, converge, peer
from tests.polling import until


def keys(watch):
    return [change.key for change in iter(watch.poll, None)]


@pytest.mark.parametrize("replicates", [True, False])
def test_a_copy_with_a_new_name_is_a_new_member(site, open_db, tmp_path, replicates):
    hub = site("hub")
    dials = {"peers": [hub.address], "durable": True}
    with open_db("one", name="one", **dials) as one:
        one.wait_for_peers(timeout_s=DEADLINE_S)
        one.backup(tmp_path / "two")
    open_db("two", name="two", reconfigure=True, **(dials if replicates else {})).close()
    two = open_db("two", reconfigure=True, **dials)
    two.wait_for_peers(timeout_s=DEADLINE_S)
    assert {each.name for each in hub.status().peers} == {"one", "two"}
    with pytest.raises(honu.PeerTimeout):
        hub.wait_for_peers(timeout_s=0.2)
    assert open_db("one", name="renamed", reconfigure=True).replica == one.replica != two.replica


@pytest.mark.parametrize("replicates", [True, False])
def test_a_replaced_hub_can_be_accepted(site, open_db, caplog, replicates):
    with site("hub") as hub:
        dials = {"peers": [hub.address], "durable": True}
        with open_db("other", **dials) as other:
            other.wait_for_peers(timeout_s=DEADLINE_S)
        with open_db("laptop", **dials) as laptop:
            laptop.put("sale", b"1")
            laptop.wait_for_peers(timeout_s=DEADLINE_S)
    with open_db("new") as new:
        new.put("price", b"2")
    new, laptop = site("hub", directory="new"), open_db("laptop", **dials)
    until(lambda: "accept_peer" in (peer(laptop, hub.replica).problem or ""))
    caplog.clear()
    with pytest.raises(BadInput, match="expected one from"):
        laptop.accept_peer("127.0.0.1:1")
    if replicates:
        laptop.accept_peer(new.address)
    else:
        laptop.close()
        with open_db("laptop") as offline:
            offline.accept_peer(new.address)
        laptop = open_db("laptop", **dials)
    laptop.wait_for_peers(new.address, timeout_s=DEADLINE_S)
    assert dict(new.iter()) == dict(laptop.iter()) == {"price": b"2", "sale": b"1"}
    open_db("other", **dials).wait_for_peers(new.address, timeout_s=DEADLINE_S)
    assert "merging with the cluster of" in caplog.text


@pytest.mark.parametrize("copy", ["backup", "open", "closed"])
@pytest.mark.parametrize("engine", ENGINES)
def test_a_position_that_a_restore_has_undone_is_refused(open_db, tmp_path, engine, copy):
    with open_db(engine=engine) as db:
        db.put("kept", b"")
        kept = db.status().position
        db.backup(tmp_path / "backup")
        shutil.copytree(tmp_path / "data", tmp_path / "open")
    shutil.copytree(tmp_path / "data", tmp_path / "closed")
    undone = []
    for _ in range(3):
        with open_db() as db:
            db.batch({"a": b"", "b": b""})
            assert keys(db.watch(after=kept)) == ["a", "b"]
            for position in undone:
                with pytest.raises(honu.FeedTruncated, match="before a restore"):
                    db.watch(after=position)
            undone += [change.position for change in iter(db.watch(after=kept).poll, None)]
        shutil.rmtree(tmp_path / "data")
        shutil.copytree(tmp_path / copy, tmp_path / "data")


def test_positions_survive_crashes_and_jumps(open_db, monkeypatch):
    monkeypatch.setattr(identity.host, "leave", lambda name: None)
    positions = [0]
    for key in "abcd":
        with open_db() as db:
            db.put(key, b"")
            positions.append(db.status().position)
    assert positions == [0, 1, *positions[2:]] == sorted(positions)
    db = open_db()
    for at, position in enumerate(positions):
        watch = db.watch(after=position)
        assert (keys(watch), watch.position) == (list("abcd"[at:]), positions[-1])
    for back in range(1, 7):
        assert keys(db.watch(after=positions[-1] - back)) == list("abcd"[-back:])


def test_a_position_of_another_site_is_refused(site):
    a = site("a")
    b = site("b", a)
    converge(a, b)
    a.put("k", b"")
    converge(a, b)
    assert a.status().changes == b.status().changes == 1
    with pytest.raises(honu.FeedTruncated, match="another site"):
        b.watch(after=a.status().position)


def test_names_of_members_are_remembered(site, open_db):
    with site("paris") as paris, site("tokyo", paris) as tokyo:
        converge(paris, tokyo)
    db = open_db("paris")
    assert peer(db, tokyo.replica).name == "tokyo"
    with pytest.raises(BadInput, match=rf"one of {tokyo.replica} \(tokyo\)"):
        db.remove_member("tokyo")


def test_dialling_through_a_tunnel_suggests_advertise(switch, open_db, caplog):
    hub, tunnel = open_db("hub", durable=True, listen=ANY_PORT), switch.add()
    switch.targets[tunnel] = hub.address
    laptop = open_db("laptop", durable=True, peers=[tunnel])
    until(lambda: "`advertise`" in (laptop.status().peers[0].problem or ""))
    assert f"{tunnel} at {tunnel}" not in caplog.text


def test_a_tilde_is_the_home_directory_unless_a_directory_has_that_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    for parent in ("home", "~"):
        (tmp_path / parent).mkdir()
        with honu.open("~/data") as db:
            db.backup("~/backup")
        assert {each.name for each in (tmp_path / parent).iterdir()} == {"data", "backup"}


@pytest.mark.parametrize(
    ("engine", "file"), [("sqlite", "data.sqlite"), ("lmdb", "data.mdb"), ("rocksdb", "CURRENT")]
)
def test_damage_is_not_blamed_on_a_full_disk(open_db, tmp_path, engine, file):
    open_db(engine=engine).close()
    (tmp_path / "data/engine" / file).write_bytes(b"x" * 20_000)
    with pytest.raises(honu.StorageError, match="damaged: restore a backup"):
        open_db()


def test_rocksdb_closes_after_a_failed_write(open_db, tmp_path):
    script = """
        import itertools, resource
        db = honu.open(sys.argv[1], engine="rocksdb")
        resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, -1))
        try:
            for count in itertools.count():
                db.put(str(count), os.urandom(20_000))
        except honu.StorageError:
            db.close()
            print(count)
    """
    (count,) = run(script, tmp_path / "data")
    assert len(list(open_db().iter())) == int(count) > 0
