"""An interrupted read loses no record, whatever interrupts it, at any point."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, TypeAlias

import pytest

from quorumlog.client import AsyncClient, Client, Consumer, ProducerRecord, Record, RecordBatch
from tests.support.client.clusters import RealCluster, addresses, fill
from tests.support.fake_node import FakeCluster
from tests.support.interruptions import Interruption, interrupted
from tests.support.waiting import UNIT_S

COUNT = 120  # in each of three partitions


Taken: TypeAlias = "Record | RecordBatch | list[Record] | None"


def one(consumer: Consumer) -> Taken:
    for record in consumer:
        return record
    return None


def getone(consumer: Consumer) -> Taken:
    return consumer.getone()


def getmany(consumer: Consumer) -> Taken:
    return consumer.getmany(1000, 7)


def batch(consumer: Consumer) -> Taken:
    return consumer.getbatch(1000)


def offsets_of(taken: Taken) -> Iterator[tuple[int, int]]:
    """Yield partition and offset of each record."""
    records = list(taken.records()) if isinstance(taken, RecordBatch) else taken
    for record in [records] if isinstance(records, Record) else records or ():
        yield record.partition, record.offset


WAYS: list[Callable[[Consumer], Taken]] = [one, getone, getmany]


@pytest.fixture
def filled(distant: FakeCluster) -> FakeCluster:
    with Client(addresses(distant)) as client, client.producer(max_batch_size=300) as producer:
        for number in range(3 * COUNT):
            producer.submit("t", b"%d" % number, partition=number % 3)
    return distant


# One that is interrupted before it begins; asyncio.run() warns of it, too.
@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited:RuntimeWarning")
@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize(
    "ways", [[one], [getone], [getmany], [batch], WAYS], ids=lambda ways: ways[0].__name__
)
def test_every_record_is_given_once_wherever_a_signal_handler_raises(
    filled: RealCluster, ways: list[Callable[[Consumer], Taken]], reverse: bool
) -> None:
    choice = random.Random(11)
    with Client(addresses(filled)) as client:
        expected = list(range(COUNT))[:: -1 if reverse else 1]
        seen = interruptions = 0
        with client.consumer("t", reverse=reverse, end="latest", max_fetch_bytes=700) as consumer:
            offsets: dict[int, list[int]] = {0: [], 1: [], 2: []}
            while seen < 3 * COUNT:
                way = choice.choice(ways)
                try:
                    got = interrupted(lambda: way(consumer), choice.randrange(choice.choice((3, 90))))  # noqa: B023
                except Interruption:
                    interruptions += 1
                    got = None
                for partition, offset in offsets_of(got):
                    offsets[partition].append(offset)
                    seen += 1
                for partition, given in offsets.items():
                    assert given == expected[: len(given)]
                    after = expected[len(given)] if len(given) < COUNT else given[-1] + (-1 if reverse else 1)
                    assert consumer.position("t", partition) == after
                assert consumer.finished is (seen == 3 * COUNT)
        assert interruptions > 30


async def cancelled_in_turn(call: Coroutine[Any, Any, Any], turn: int) -> tuple[bool, Any]:
    """Cancel a call after so many turns of the loop; return whether it was, and what it returned instead."""
    task = asyncio.ensure_future(call)
    for _ in range(turn):
        await asyncio.sleep(0)
    task.cancel()
    try:
        return False, await task
    except asyncio.CancelledError:
        return True, None


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.fake_nodes
async def test_a_read_that_is_cancelled_in_any_turn_of_the_loop_takes_nothing(
    cluster: FakeCluster, reverse: bool
) -> None:
    choice = random.Random(11)
    async with AsyncClient(addresses(cluster)) as client:
        async with client.producer(max_batch_size=80) as producer:  # a batch each
            await producer.send_records("t", [ProducerRecord(b"%d" % n, partition=0) for n in range(COUNT)])
        for node in cluster.nodes.values():
            node.fetch_limit = 1
        cancelled = 0
        while cancelled <= 10:  # how many reads have to wait depends on the wire
            cancelled += await read_with_cancellations(client, choice, reverse=reverse)


async def read_with_cancellations(client: AsyncClient, choice: random.Random, *, reverse: bool) -> int:
    """Read everything once; return how many reads were cancelled."""
    expected = list(range(COUNT))[:: -1 if reverse else 1]
    given: list[int] = []
    consumer = client.consumer(
        "t", partitions=[0], reverse=reverse, end="latest", max_buffered_bytes=1, max_fetch_bytes=1
    )
    ways: list[Callable[[], Coroutine[Any, Any, Any]]] = [
        consumer.getone,
        lambda: consumer.getmany(1000, 3),
        lambda: consumer.getmany(0, 3),
        lambda: asyncio.wait_for(consumer.getone(), 60),  # before Python 3.12 a task of its own
        lambda: asyncio.wait_for(consumer.getmany(1000, 3), 60),
    ]
    cancelled = 0
    while not consumer.finished:
        was_cancelled, taken = await cancelled_in_turn(
            choice.choice(ways)(), 1 + choice.randrange(choice.choice((1, 3, 20)))
        )
        cancelled += was_cancelled
        given += [offset for _, offset in offsets_of(taken)]
        assert given == expected[: len(given)]
        assert len(given) == COUNT or await consumer.position("t", 0) == expected[len(given)]
    assert given == expected
    return cancelled


async def test_a_call_that_moves_a_consumer_leaves_it_reading_whenever_it_is_cancelled(
    cluster: RealCluster,
) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        await fill(client, 3, "t")
        async with client.consumer("t", partitions=[0]) as consumer:
            calls: list[Callable[[], Coroutine[Any, Any, Any]]] = [
                lambda: consumer.seek("t", 0, "earliest"),
                lambda: consumer.seek("t", 0, 0),
                lambda: consumer.assign([("t", 0)]),
                lambda: consumer.assign([("t", 0), ("t", 1)]),
                lambda: consumer.pause(("t", 0)),
            ]
            for call in calls:
                turn, was_cancelled = 0, True
                while was_cancelled:
                    await consumer.seek("t", 0, 0)
                    was_cancelled, _ = await cancelled_in_turn(call(), turn)
                    await consumer.resume()
                    async with asyncio.timeout(20 * UNIT_S):
                        assert [(await consumer.getone()).offset for _ in range(3)] == [0, 1, 2]
                    turn += 1
