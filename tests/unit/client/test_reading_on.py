"""A consumer reports why it does not read: wrong arguments at the call, and any error that ends a reader."""

from __future__ import annotations

import asyncio
import datetime as dt
import gc
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from quorumlog.client import AsyncClient, Client
from quorumlog.client.base import errors
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from tests.support.client.clusters import addresses, fill
from tests.support.fake_node import FakeCluster
from tests.support.flavours import Connect
from tests.support.waiting import UNIT_S

Both = tuple[Connect, FakeCluster]


class Whole:
    """As numpy's integers: no int, but as good as one."""

    def __init__(self, value: int) -> None:
        self._value = value

    def __index__(self) -> int:
        return self._value

    def __hash__(self) -> int:
        return hash(self._value)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"start": 2**64}, "start: expected at most .*, got 18446744073709551616"),
        ({"start": -(2**64)}, "start: expected"),
        ({"start": 1.5}, "start: expected .*; got 1.5"),
        ({"start": True}, "start: expected .*; got True"),
        ({"start": dt.timedelta.max}, "start: expected"),
        ({"end": 2**64}, "end: expected"),
        ({"end": {("t", 0): 2**64}}, "end: expected 0 to"),
        ({"end": {("t", 0): "5"}}, "end: expected a whole number, got '5'"),
        ({"end": {("t", "0"): 5}}, "partition: expected a whole number, got '0'"),
        ({"end": {"t": 5}}, r"expected a \(topic, partition\) pair, got 't'"),
        ({"partitions": 1}, "partitions: expected whole numbers, got 1"),
        ({"partitions": "01"}, "partitions: expected whole numbers, got '01'"),
        ({"partitions": [0.0]}, "partition: expected a whole number, got 0.0"),
        ({"partitions": [2**32]}, "partition: expected 0 to 4294967295"),
        ({"after": 1.5}, "after: expected the metadata or the token of a write, got 1.5"),
        ({"after": "7"}, "after: not a valid session token"),
        ({"from_node": 1}, "from_node: expected a str or None, got 1"),
        ({"max_fetch_bytes": 2**32}, "max_fetch_bytes: expected"),
        ({"max_fetch_bytes": 0.5}, "max_fetch_bytes: expected"),
        ({"max_buffered_bytes": 0}, "max_buffered_bytes: expected"),
        ({"value_deserializer": "json"}, "value_deserializer: expected a function, got 'json'"),
    ],
)
async def test_a_mistake_raises_at_the_call(options: dict[str, Any], expected: str) -> None:
    with pytest.raises((errors.InvalidRequest, TypeError), match=expected):
        AsyncClient().consumer("t", **options)
    with pytest.raises(TypeError, match="topic: expected a str"):
        AsyncClient().consumer(["t"])  # type: ignore[arg-type]


async def test_calls_check_what_they_are_given(both: Both) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.consumer("t") as consumer:
        calls: list[tuple[Callable[[], Any], str]] = [
            (lambda: consumer.seek("t", 0, 2**64), "offset: expected"),
            (lambda: consumer.seek("t", "0", 0), "partition: expected a whole number"),
            (lambda: consumer.seek(b"t", 0, 0), "topic: expected a str"),
            (lambda: consumer.position("t", 0.0), "partition: expected a whole number"),
            (lambda: consumer.highwater("t", -1), "partition: expected 0 to"),
            (lambda: consumer.assign(["t"]), "pair, got 't'"),
            (lambda: consumer.pause("t"), "pair, got 't'"),
            (lambda: consumer.end_offsets(("t", 2**40)), "partition: expected 0 to"),
            (lambda: consumer.offsets_for_times({("t", 0): 2**64}), "moment: expected"),
            (lambda: consumer.getmany("1"), "timeout_ms: expected a whole number"),
            (lambda: consumer.getmany(float("nan")), "timeout_ms: expected"),
            (lambda: consumer.getmany(2**40), "timeout_ms: expected"),
            (lambda: consumer.getmany(0, 0), "max_records: expected 1 to"),
            (lambda: consumer.getmany(0, 2.5), "max_records: expected a whole number"),
            (lambda: consumer.getbatch(-1), "timeout_ms: expected 0 to"),
        ]
        for call, expected in calls:
            with pytest.raises((errors.InvalidRequest, TypeError), match=expected):
                await call()


async def test_whole_numbers_of_any_kind_and_times_will_do(both: Both) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client:
        async with client.producer() as producer:
            await producer.send_many("t", [b"0", b"1", b"2"], partition=1)
        options = {
            "start": Whole(1), "partitions": [Whole(1)], "max_fetch_bytes": Whole(9),
            "end": {("t", Whole(1)): Whole(3)},
        }  # fmt: skip
        async with client.consumer("t", **options) as consumer:
            assert [record.offset for record in await consumer.getmany(Whole(9000), Whole(7))] == [1, 2]
            assert consumer.finished
            long_ago = dt.datetime(1, 1, 2, tzinfo=dt.UTC)
            assert await consumer.offsets_for_times({("t", 1): long_ago}) == {("t", 1): 0}
            await consumer.seek("t", Whole(1), long_ago)
            assert await consumer.position("t", 1) == 0


@pytest.mark.parametrize("reverse", [False, True])
async def test_an_error_that_ends_a_reader_is_raised_and_it_reads_on(
    both: Both, reverse: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect, cluster = both
    read = ReplicaChoice.read
    broken = True

    async def failing(source: ReplicaChoice, *arguments: Any) -> Any:
        if broken:
            raise ValueError("a bug")
        return await read(source, *arguments)

    monkeypatch.setattr(ReplicaChoice, "read", failing)
    async with connect(addresses(cluster)) as client:
        await fill(client, 2)
        async with client.consumer("one", reverse=reverse) as consumer:
            async with asyncio.timeout(20 * UNIT_S):
                for _ in range(2):
                    with pytest.raises(errors.QuorumlogError, match=r"one/0: .*a bug") as told:
                        await consumer.getone()
                    assert isinstance(told.value.__cause__, ValueError)
                broken = False
                offsets: list[int] = []
                while len(offsets) < 2:
                    with suppress(errors.QuorumlogError):  # it may have begun again before
                        offsets += [record.offset for record in await consumer.getmany(5000)]
            assert sorted(offsets) == [0, 1]


@pytest.mark.fake_nodes
def test_a_consumer_that_no_variable_refers_to_is_closed(distant: FakeCluster) -> None:
    with Client(addresses(distant)) as client:
        with client.producer() as producer:
            producer.send_many("one", [b"0", b"1"])
        consumer = client.consumer("one", "t")
        assert consumer.getone().offset == 0
        connection = client._client._connection
        (reading,) = connection.consumers
        del consumer
        gc.collect()
        thread = LoopThread.shared()

        async def closed() -> None:
            while connection.consumers or any(node.streams for node in distant.nodes.values()):  # noqa: ASYNC110
                await asyncio.sleep(0.01)

        thread.run(asyncio.wait_for(closed(), 20 * UNIT_S))
        with pytest.raises(errors.ClientClosed):
            thread.run(reading.position("one", 0))
