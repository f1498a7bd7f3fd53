"""Wrong arguments, in both flavours: the call itself raises, and no other record is lost."""

from __future__ import annotations

import array
import datetime as dt
import math
import time
from typing import Any

import pytest

from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.client.base import arguments, errors
from quorumlog.client.producer import requests, sender
from quorumlog.proto import batch as batch_module
from quorumlog.proto import encode
from tests.support.client.clusters import RealCluster, addresses, stored
from tests.support.flavours import Connect

Both = tuple[Connect, RealCluster]


class Index:
    """What numpy's integers are to Python."""

    def __init__(self, number: int) -> None:
        self._number = number

    def __index__(self) -> int:
        return self._number


class Unshowable:
    def __repr__(self) -> str:
        raise RuntimeError("no")


MISTAKES: list[tuple[dict[str, object], type[Exception], str]] = [
    ({"timestamp_ms": time.time() * 1000}, TypeError, r"timestamp_ms: .*use int\(time.time\(\) \* 1000\)"),
    ({"timestamp_ms": math.nan}, TypeError, "timestamp_ms"),
    ({"timestamp_ms": "now"}, TypeError, "timestamp_ms: expected a whole number, got 'now'"),
    ({"timestamp_ms": 1 << 62}, errors.InvalidRequest, "timestamp_ms: expected -4611686018427387904 to"),
    ({"timestamp_ms": 10**5000}, errors.InvalidRequest, "got a value of type int"),
    ({"partition": 0.0}, TypeError, "partition: expected a whole number, got 0.0"),
    ({"partition": "0"}, TypeError, "partition: expected a whole number, got '0'"),
    ({"partition": True}, TypeError, "partition: expected a whole number, got True"),
    ({"partition": -1}, errors.InvalidRequest, "partition: expected 0 to"),
    ({"partition": 2**32}, errors.InvalidRequest, "partition: expected 0 to"),
    ({"partition": 1}, errors.UnknownPartition, "one has partitions 0 to 0, got 1"),
    ({"key": 5}, TypeError, "key: expected bytes or None, got int"),
    ({"key": "k" * 200}, TypeError, "key: expected bytes or None, got str"),
    ({"headers": 5}, TypeError, "headers: expected a mapping or"),
    ({"headers": {"h": None}}, TypeError, r"headers: expected \(str, bytes\)"),
    ({"headers": [("h", b"1", b"2")]}, TypeError, "headers: expected .*pairs"),
    ({"headers": {"\ud800": b""}}, errors.InvalidRequest, "headers: expected text that UTF-8"),
    ({"value": Unshowable()}, TypeError, "value: expected bytes"),
    ({"headers": [Unshowable()]}, TypeError, "headers: .*got a value of type Unshowable"),
]


@pytest.mark.parametrize(("mistake", "kind", "message"), MISTAKES, ids=[str(n) for n in range(len(MISTAKES))])
async def test_a_mistake_raises_where_it_is_made_and_the_producer_goes_on(
    both: Both, mistake: dict[str, Any], kind: type[Exception], message: str
) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.producer() as producer:
        await producer.submit("one", b"before")
        with pytest.raises(kind, match=message):
            await producer.send("one", **{"value": b"bad", **mistake})
        record = ProducerRecord(**{"value": b"bad", **mistake})
        with pytest.raises(kind, match=message):
            await producer.send_records("one", [ProducerRecord(b"good"), record])
        await producer.send("one", b"after")
    assert await stored(cluster) == [b"before", b"after"]


@pytest.mark.parametrize("topic", [5, None, b"one", ["one"], "\ud800"])
async def test_a_topic_is_a_str(both: Both, topic: Any) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.producer() as producer:
        for attempt in (producer.send, producer.submit):
            with pytest.raises((TypeError, errors.InvalidRequest), match="topic: expected"):
                await attempt(topic, b"v")
        with pytest.raises((TypeError, errors.InvalidRequest), match="topic: expected"):
            await producer.send_many(topic, [b"v"])
        with pytest.raises((TypeError, errors.InvalidRequest), match="topic: expected"):
            await producer.send_records(topic, [ProducerRecord(b"v")])


async def test_what_means_the_same_is_accepted(both: Both) -> None:
    connect, cluster = both
    noon = dt.datetime(2025, 1, 31, 12, tzinfo=dt.UTC)
    changing = bytearray(b"first")
    async with connect(addresses(cluster)) as client, client.producer(linger_ms=60_000) as producer:
        await producer.submit("one", changing, bytearray(b"k"), {"h": memoryview(b"1")}, Index(0), noon)
        changing[:] = b"later"
        await producer.submit("one", memoryview(b"abcdef")[::2], timestamp_ms=Index(5))
        await producer.submit("one", array.array("H", [1]).__class__("B", b"xy").tobytes())
        await producer.flush()
        await producer.send_many("one", (value for value in (bytearray(b"1"), b"2", memoryview(b"3"))))
        records = [record async for record in client.consumer("one", end="latest")]
    assert [record.value for record in records] == [b"first", b"ace", b"xy", b"1", b"2", b"3"]
    assert (records[0].key, records[0].headers, records[0].datetime) == (b"k", (("h", b"1"),), noon)
    assert records[1].timestamp_ms == 5


@pytest.mark.parametrize("values", [[b"1", "2"], [b"1", None], [b"1", 5], b"123", "123"])
async def test_values_are_checked_before_any_is_accepted(both: Both, values: Any) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.producer() as producer:
        with pytest.raises(TypeError, match="value: expected bytes"):
            await producer.send_many("one", values)
        assert producer.pending == 0
    assert await stored(cluster) == []


@pytest.mark.parametrize("timeout_ms", [math.nan, math.inf, -1, "1", 2**31, True])
async def test_timeouts_are_numbers_that_a_clock_can_add(both: Both, timeout_ms: Any) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.producer() as producer:
        with pytest.raises((TypeError, errors.InvalidRequest), match="timeout_ms: expected"):
            await producer.flush(timeout_ms)


@pytest.mark.parametrize(
    "option",
    [
        {"delivery_timeout_ms": 2**31},
        {"linger_ms": 10**400},
        {"buffer_memory": 2**63},
        {"max_record_size": 0.5},
        {"linger_ms": True},
    ],
)
async def test_options_are_numbers_that_the_wire_can_carry(both: Both, option: dict[str, Any]) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client:
        with pytest.raises(errors.UnknownOption, match="expected a whole number from"):
            client.producer(**option)


@pytest.mark.parametrize(
    ("client_id", "kind"),
    [
        (7, errors.WrongType),
        ("two\nlines", errors.UnknownOption),
        ("\ud800", errors.UnknownOption),
        ("x" * 201, errors.UnknownOption),
    ],
)
def test_a_client_id_is_a_short_text(client_id: Any, kind: type[errors.QuorumlogError]) -> None:
    with pytest.raises(kind, match="client_id: expected"):
        AsyncClient("localhost", client_id=client_id)


class Broken(Exception):
    """What a codec, memory or a bug may raise."""


@pytest.mark.parametrize("number", [1, 3])
@pytest.mark.parametrize("failure", [Broken("codec"), MemoryError()], ids=["bug", "memory"])
async def test_a_batch_that_cannot_be_encoded_ends_with_its_cause_and_no_other(
    both: Both, number: int, failure: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect, cluster = both
    seal = batch_module.seal

    def sealed(columns: Any, *others: Any) -> Any:
        if b"bad" in columns.values:
            raise failure
        return seal(columns, *others)

    monkeypatch.setattr(batch_module, "seal", sealed)
    async with connect(addresses(cluster)) as client, client.producer(max_batch_size=1) as producer:
        values = [b"bad" if position % 4 == number else b"%d" % position for position in range(40)]
        deliveries = [await producer.submit("one", value) for value in values]
        deliveries += await producer.submit_many("one", [b"bad"])
        for delivery, value in zip(deliveries, [*values, b"bad"], strict=True):
            if value != b"bad":
                await delivery
                continue
            with pytest.raises(errors.EncodingFailed, match="1 record to one/0 could not be enc") as failed:
                await delivery
            assert failed.value.__cause__ is failure
            assert not failed.value.outcome_unknown
        await producer.flush()
    assert await stored(cluster) == [value for value in values if value != b"bad"]


async def test_a_body_above_the_clusters_limit_is_too_large(both: Both) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.producer(max_record_size=16 << 20) as producer:
        with pytest.raises(errors.RecordTooLarge, match="batch body"):
            await producer.send("one", bytes(9 << 20))
        assert (await producer.send("one", b"small")).offset == 0


async def test_a_request_that_cannot_be_put_together_ends_its_batches_and_no_other(
    both: Both, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect, cluster = both
    failures = [MemoryError("no room")]

    def produce_request(*given: Any) -> bytes:
        if failures:
            raise failures.pop()
        return encode.produce_request(*given)

    monkeypatch.setattr(requests, "produce_request", produce_request)
    async with connect(addresses(cluster)) as client, client.producer() as producer:
        with pytest.raises(errors.EncodingFailed, match="no room"):
            await producer.send("one", b"bad")
        assert (await producer.send("one", b"good")).offset == 0
    assert await stored(cluster) == [b"good"]


@pytest.mark.parametrize("part", ["_write_all", "_take_in"])
async def test_a_bug_in_the_background_ends_everything_with_its_cause(
    both: Both, part: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect, cluster = both

    def broken(*_: Any) -> None:
        raise Broken("a bug")

    async with connect(addresses(cluster)) as client:
        producer = client.producer()
        monkeypatch.setattr(sender.Sender, part, broken)
        with pytest.raises(errors.QuorumlogError) as failed:
            await producer.send("one", b"value")
        assert isinstance(failed.value.__cause__, Broken) or "a bug" in str(failed.value)
        with pytest.raises(errors.QuorumlogError, match="Broken"):
            await producer.submit("one", b"value")
        monkeypatch.undo()
        async with client.producer() as another:
            await another.send("one", b"value")


def test_whole_numbers_have_exactly_the_type_that_encoders_need() -> None:
    assert type(arguments.whole_number("n", Index(7), 0, 9)) is int
    assert type(arguments.topic_name(type("Name", (str,), {})("t"))) is str
    assert type(arguments.content("value", type("Content", (bytes,), {})(b"t"))) is bytes
