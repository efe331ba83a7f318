"""Recipes store times, decimals, UUIDs and enums, and give them back as such."""

import enum
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from http import HTTPStatus
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from concur._codec import codec, enums
from concur.errors import BadInput

PARIS = ZoneInfo("Europe/Paris")
REPEATED = datetime(2020, 10, 25, 2, 30, fold=1, tzinfo=PARIS)


class Colour(enum.Enum):
    RED = (255, 0, 0)


@dataclass
class Order:
    class State(enum.StrEnum):
        DONE = "done"

    at: datetime
    states: list[State]


class Job:
    class State(enum.IntFlag):
        DONE, SEEN = 1, 2


VALUES = [
    REPEATED, datetime(2020, 1, 1, 0, 0, 0, 1), datetime(2020, 1, 1, tzinfo=UTC),
    datetime(2020, 1, 1, tzinfo=timezone(timedelta(minutes=-90))), date(2020, 1, 1),
    Decimal("1.50"), UUID(int=7), Colour.RED, Order.State.DONE, Job.State.DONE,
]  # fmt: skip


def test_recipes_give_back_what_they_took(simulate):
    order = Order(REPEATED, [Order.State.DONE])

    async def program(node):
        for value in [*VALUES, {"all": VALUES}]:
            await node.dict("d").put("k", value)
            await node.queue("q").put(value)
            async with node.queue("q").take() as job:
                assert repr(job.value) == repr(await node.dict("d").get("k")) == repr(value)
        async with node.topic("t").producer("p") as producer:
            await producer.send(VALUES, key=UUID(int=7))
        assert (await node.topic("t").read())[0][2:] == (UUID(int=7), VALUES)
        for value in VALUES[1:]:
            assert await node.set("s").add(value)
        assert set(await node.set("s").members()) == set(VALUES[1:])
        for value in order, Colour.RED:
            await node.dict("typed", type=type(value)).put("k", value)
            assert repr(await node.dict("typed", type=type(value)).get("k")) == repr(value)
        return True

    assert all(simulate(program).results_)


@pytest.mark.parametrize(
    ("key", "equal", "read"),
    [
        (Decimal("1E+2"), Decimal("100.00"), "100"),
        (Decimal("-0.0"), Decimal(0), "0"),
        (Decimal("0." + "1" * 50), Decimal("0." + "1" * 50 + "0"), "0." + "1" * 50),
        (REPEATED, datetime(2020, 10, 25, 1, 30, tzinfo=UTC), "2020-10-25 01:30:00+00:00"),
        (datetime(2020, 1, 1, fold=1), datetime(2020, 1, 1), "2020-01-01 00:00:00"),
    ],
)
def test_equal_keys_are_one_key(key, equal, read):
    assert codec.encode_key((key,)) == codec.encode_key((equal,))
    assert str(codec.decode_key(codec.encode_key(key))) == read


def test_a_reader_finds_an_enum_without_importing(tmp_path, monkeypatch):
    (tmp_path / "elsewhere.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    data = codec.encode(enum.Enum("Colour", "RED", module="elsewhere").RED)
    script = codec.encode(enum.Enum("HTTPStatus", "GONE", module="__main__").GONE)
    monkeypatch.setattr(enums, "_last_used", {})
    monkeypatch.setattr(enums, "_subclasses", lambda base: [Colour, HTTPStatus])
    assert (codec.decode(data), codec.decode(data, Colour)) == ("RED", Colour.RED)
    assert codec.decode(script) is HTTPStatus.GONE
    assert "elsewhere" not in sys.modules


def test_what_would_not_read_back_is_refused():
    for value in Job.State.DONE | Job.State.SEEN, datetime(2020, 1, 1, tzinfo=tzinfo()):
        with pytest.raises(BadInput, match="cannot store"):
            codec.encode(value)
    for key in Decimal("NaN"), datetime.min.replace(tzinfo=PARIS):
        with pytest.raises(BadInput, match="as a key"):
            codec.encode_key(key)
    for data in b"\x02\x92\x08\xa1x", b"\x02\x92\x09\x01", b"\x02\x91\x0a", b"\x03\x01":
        with pytest.raises(BadInput):
            codec.decode(data)


def test_version_2_still_opens():
    stored = bytes.fromhex(
        "0296009406b9323032302d31302d32355430323a33303a30302b30313a303001ac4575726f70652f50617269"
        "739207aa323032302d30312d30319208a4312e35309209d92430303030303030302d303030302d303030302d"
        "303030302d303030303030303030303037940aaa48545450537461747573a24f4ba468747470"
    )
    value = [REPEATED, date(2020, 1, 1), Decimal("1.50"), UUID(int=7), HTTPStatus.OK]
    assert (repr(codec.decode(stored)), codec.encode(value)) == (repr(value), stored)
    assert codec.encode_key(HTTPStatus.OK) == b"\xff\x02\x94\x0a\xaaHTTPStatus\xa2OK\xa0"
    unknown_zone = codec.decode(stored.replace(b"Paris", b"Parix"))[0]
    assert unknown_zone.isoformat() == "2020-10-25T02:30:00+01:00"
