"""Interruptions and unreadable batches lose no record."""

from __future__ import annotations

import asyncio
import contextlib
import random
import signal
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

import pytest

from quorumlog.client import AsyncClient, Client, Consumer, Record, TopicPartition
from quorumlog.client.base import errors
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.consumer.handover import Handover
from quorumlog.proto import batch_pb2
from quorumlog.proto.checksum import crc32c
from tests.support.client.clusters import RealCluster, addresses, fill
from tests.support.fake_node import FakeCluster, Stored
from tests.support.seeds import seed_for

RECORDS = 3000
INTERRUPTIONS = 200
WHERE = ("client/sync.py", "consumer/handover.py", "base/loop_thread.py", "futures/_base.py", "/threading.py")


class Interrupted(Exception):
    """Raised by a signal's handler, as KeyboardInterrupt is."""


@pytest.fixture
def interrupting() -> Iterator[None]:
    """While this is in force a timer interrupts the synchronous shell, and never the test's own code."""

    def handler(number: int, frame: FrameType | None) -> None:
        if frame is not None and frame.f_code.co_filename.endswith(WHERE):
            raise Interrupted

    before = signal.signal(signal.SIGALRM, handler)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, before)


def one_by_one(consumer: Consumer) -> list[int]:
    return [next(consumer).offset]


def some(consumer: Consumer) -> list[int]:
    return [record.offset for record in consumer.getmany(max_records=7)]


def one(consumer: Consumer) -> list[int]:
    return [consumer.getone().offset]


def a_batch(consumer: Consumer) -> list[int]:
    batch = consumer.getbatch()
    return [] if batch is None else list(batch.offsets)


@pytest.mark.parametrize("take", [one_by_one, some, one, a_batch])
def test_a_signal_loses_and_repeats_no_record(
    distant: RealCluster, interrupting: None, take: Callable[[Consumer], list[int]]
) -> None:
    """The handler raises anywhere before the call returns; the position counts only returned records."""
    seed = seed_for("signals while taking records")
    rng = random.Random(seed)
    with Client(addresses(distant)) as client:
        with client.producer(max_batch_size=700) as producer:
            for first in range(0, RECORDS, 100):
                producer.send_many("one", [b"%d" % number for number in range(first, first + 100)])
        while not read_interrupted(client, take, rng):  # a fast reader may meet no signal
            pass


def read_interrupted(client: Client, take: Callable[[Consumer], list[int]], rng: random.Random) -> int:
    """Read everything; return how often it was interrupted."""
    consumer = client.consumer("one", end="latest")
    seen: list[int] = []
    interrupted = 0
    while len(seen) < RECORDS:
        if interrupted < INTERRUPTIONS:
            signal.setitimer(signal.ITIMER_REAL, rng.uniform(1e-5, 3e-4))
        try:
            got = take(consumer)
        except Interrupted:
            interrupted += 1
            signal.setitimer(signal.ITIMER_REAL, 0)
            if interrupted % 20 == 0:
                assert consumer.position("one", 0) == len(seen)
            continue
        seen += got
    signal.setitimer(signal.ITIMER_REAL, 0)
    assert seen == list(range(RECORDS))
    consumer.close()
    return interrupted


async def test_a_call_that_is_cancelled_in_any_turn_of_the_loop_loses_nothing(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        await fill(client, 200)
        for take in ("getone", "getmany", "getbatch"):
            consumer = client.consumer("one", end="latest", max_buffered_bytes=1, max_fetch_bytes=1)
            seen: list[int] = []
            turns = 0
            while not consumer.finished:
                task = asyncio.create_task(_take(consumer, take))
                for _ in range(turns % 40):
                    await asyncio.sleep(0)
                turns += 1
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError, errors.ClientClosed):
                    seen += await task
                if turns % 40 == 0:
                    with contextlib.suppress(errors.ClientClosed):
                        seen += await _take(consumer, take)
            assert seen == list(range(200)), take
            await consumer.close()


async def _take(consumer: Any, take: str) -> list[int]:
    got = await getattr(consumer, take)()
    if take == "getone":
        return [got.offset]
    if take == "getmany":
        return [record.offset for record in got]
    return [] if got is None else list(got.offsets)


def test_nothing_is_taken_before_it_can_be_given() -> None:
    handover: Handover[bytes, bytes] = Handover()
    one, two, three = (Record("t", partition, 5, 0, 0, None, b"", ()) for partition in (1, 2, 3))
    handover.put([one, two, three])
    assert handover.partitions == [("t", 1), ("t", 2), ("t", 3)]
    assert handover.at_most(1) == [one]
    handover.drop(TopicPartition("t", 2))
    assert (handover.next_offset(TopicPartition("t", 2)), handover.next_offset(TopicPartition("t", 3))) == (
        None,
        5,
    )
    assert handover.at_most(9) == [three]
    assert not handover
    assert handover.at_most(1) == []


# Batches that cannot be unpacked --------------------------------------------------------------------


def spoil(cluster: FakeCluster, count: int = 3) -> bytes:
    """Append a batch with an invalid body but a correct checksum; return its bytes."""
    partition = cluster.topics["one"][0]
    body = b"\xff not a batch"
    header = batch_pb2.BatchHeader(
        encoding=1, count=count, span=count, body_size=len(body), body_crc32c=crc32c(body)
    )
    partition.batches.append(Stored(partition.next_offset, header, body))
    cluster.raft_index += 1
    return body


@pytest.fixture
def bad(distant: FakeCluster) -> tuple[FakeCluster, bytes]:
    async def make() -> bytes:
        async with AsyncClient(addresses(distant)) as client:
            await fill(client, 5)
            body = spoil(distant)
            await fill(client, 2, first=8)
        return body

    return distant, LoopThread.shared().run(make())


def read_all(consumer: Consumer, take: Callable[[Consumer], list[int]]) -> tuple[list[int], list[Any]]:
    seen: list[int] = []
    raised: list[Any] = []
    while not consumer.finished:
        try:
            seen += take(consumer)
        except errors.UnreadableBatch as error:
            raised.append((error, consumer.position("one", 0), len(seen)))
        except (errors.ClientClosed, StopIteration):
            break
    return seen, raised


@pytest.mark.parametrize("take", [one_by_one, some, one, a_batch])
@pytest.mark.fake_nodes
def test_a_batch_that_cannot_be_unpacked_raises_once_and_is_skipped(
    bad: tuple[FakeCluster, bytes], take: Callable[[Consumer], list[int]]
) -> None:
    cluster, body = bad
    with Client(addresses(cluster)) as client:
        consumer = client.consumer("one", end="latest")
        seen, raised = read_all(consumer, take)
        assert seen == [0, 1, 2, 3, 4, 8, 9]
        ((error, position, before),) = raised
        assert (error.offset, error.next_offset, error.raw) == (5, 8, body)
        assert "one/0: records 5 to 7 cannot be decoded" in str(error)
        assert (position, before) == (5, 5), "the records before it are given first"
        assert consumer.position("one", 0) == 10
        consumer.close()


@pytest.mark.fake_nodes
def test_reading_backwards_goes_past_it_too(bad: tuple[FakeCluster, bytes]) -> None:
    cluster, _ = bad
    with Client(addresses(cluster)) as client:
        seen, raised = read_all(client.consumer("one", reverse=True), some)
    assert seen == [9, 8, 4, 3, 2, 1, 0]
    assert [error.offset for error, _, _ in raised] == [5]


@pytest.mark.fake_nodes
def test_the_last_batch_cannot_be_unpacked(distant: FakeCluster) -> None:
    """Nothing comes behind it: the consumer ends, and does not wait for ever."""
    spoil(distant)
    with Client(addresses(distant)) as client:
        consumer = client.consumer("one", end="latest")
        seen, raised = read_all(consumer, some)
        assert (seen, len(raised)) == ([], 1)
        assert consumer.getmany(0) == []
        assert consumer.position("one", 0) == 3


def test_batches_come_behind_records_that_were_taken_ahead(distant: RealCluster) -> None:
    """Iterating takes many records at once; the ones that it has not returned come in the next batch."""
    with Client(addresses(distant)) as client:
        with client.producer() as producer:
            producer.send_many("one", [b"%d" % number for number in range(10)])
        consumer = client.consumer("one", end="latest")
        assert next(consumer).offset == 0
        batch = consumer.getbatch()
        assert batch is not None
        assert list(batch.offsets) == list(range(1, 10))


# The first answer -----------------------------------------------------------------------------------


@pytest.fixture
def patient(monkeypatch):
    """A busy machine can take longer than the default wait to answer."""
    for module in ("consumer.consumer", "sync"):
        monkeypatch.setattr(f"quorumlog.client.{module}.WAIT_MS", 60_000)


@pytest.mark.usefixtures("patient")
async def test_the_first_getmany_waits_for_a_first_answer(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        await fill(client, 5)
        async with client.consumer("one") as consumer:
            assert [record.offset for record in await consumer.getmany()] == [0, 1, 2, 3, 4]


@pytest.mark.usefixtures("patient")
def test_the_first_getmany_waits_for_a_first_answer_without_asyncio(distant: RealCluster) -> None:
    with Client(addresses(distant)) as client:
        with client.producer() as producer:
            producer.send_many("one", [b"0", b"1"])
        assert [record.offset for record in client.consumer("one").getmany()] == [0, 1]
        assert client.consumer("one", start="latest").getmany(0) == []
