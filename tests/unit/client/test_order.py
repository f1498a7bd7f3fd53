"""A bug that would repeat records raises an error instead. Each test of a fault plants such a bug."""

import asyncio
from contextlib import AsyncExitStack
from itertools import count

import pytest

import quorumlog
from quorumlog.client import QuorumlogError, TopicReplaced
from quorumlog.client.consumer.buffer import Buffer
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.client.consumer.tail_runs import TailRuns
from tests.support.flavours import Awaitable
from tests.support.waiting import until

COUNT = 10
WAIT_MS = 20_000


@pytest.fixture(params=["async", "sync"])
async def log(request, tmp_path):
    """A log with COUNT records in partition 0 of "t"."""
    async with AsyncExitStack() as stack:
        if request.param == "async":
            opened = await stack.enter_async_context(quorumlog.open_async(tmp_path))
        else:
            opened = Awaitable(await asyncio.to_thread(quorumlog.open, tmp_path))
            stack.push_async_callback(opened.close)
        await opened.create_topic("t", 3)
        await opened.create_topic("out", 1)
        await write(opened)
        yield opened


async def write(log):
    async with log.producer() as producer:
        await producer.send_many("t", [b"%d" % n for n in range(COUNT)], partition=0)


def core_of(consumer):
    return consumer._inner._consumer._core if isinstance(consumer, Awaitable) else consumer._core


async def one(consumer):
    return [(await consumer.getone()).offset]


async def many(consumer):
    return [each.offset for each in await consumer.getmany(WAIT_MS, 4)]


async def batch(consumer):
    return list((await consumer.getbatch(WAIT_MS)).offsets)


async def read(consumer, count=COUNT, way=many):
    offsets = []
    while len(offsets) < count:
        offsets += await way(consumer)
    return offsets


def repeat_batches(monkeypatch, kind):
    """Plant a bug: a cursor decodes its first batch twice."""
    planted = []

    def twice(unpack):
        def unpacked(cursor, arrived):
            for each in unpack(cursor, arrived):
                yield each
                if not planted:
                    planted.append(each)
                    yield each

        return unpacked

    for name in {"unpack", "unpack_run"} & vars(kind).keys():
        monkeypatch.setattr(kind, name, twice(getattr(kind, name)))


def assert_names(error, offset, previous, partition=0):
    assert type(error) is QuorumlogError
    values = {"topic": "t", "partition": partition, "offset": offset, "previous_offset": previous}
    assert error.metadata == {name: str(value) for name, value in values.items()}
    assert all(each in str(error) for each in (f"t/{partition}", f"offset {offset}", f"offset {previous}"))


@pytest.mark.parametrize("way", [one, many, batch])
@pytest.mark.parametrize("options", [{}, {"group": "g"}, {"value_deserializer": lambda raw: int(raw)}])
async def test_a_repeated_batch_raises_and_the_next_read_continues(log, monkeypatch, way, options):
    repeat_batches(monkeypatch, Cursor)
    async with log.consumer("t", **options) as consumer:
        assert await read(consumer, way=way) == list(range(COUNT))
        with pytest.raises(QuorumlogError) as raised:
            await way(consumer)
        assert_names(raised.value, 0, COUNT - 1)
        assert await consumer.position("t", 0) == COUNT
        await write(log)
        assert await read(consumer, way=way) == list(range(COUNT, 2 * COUNT))
        await consumer.close()


@pytest.mark.parametrize("way", [many, batch])
async def test_a_repeated_batch_raises_in_reverse(log, monkeypatch, way):
    await write(log)
    repeat_batches(monkeypatch, ReverseCursor)
    async with log.consumer("t", reverse=True) as consumer:
        newer = await read(consumer, way=way)
        with pytest.raises(QuorumlogError) as raised:
            await way(consumer)
        assert_names(raised.value, 2 * COUNT - 1, COUNT)
        assert newer + await read(consumer, way=way) == list(reversed(range(2 * COUNT)))


async def test_a_repeated_run_of_an_undivided_response_raises_and_spares_the_others(log, monkeypatch):
    take = TailRuns.take

    def forgetful(tail, _max_records, max_bytes):
        """Take two runs, and forget the second."""
        monkeypatch.setattr(TailRuns, "take", take)
        taken = take(tail, 2, max_bytes)
        tail._taken = tail._first = 1
        return taken

    monkeypatch.setattr(Buffer, "_check", lambda _: None)  # it is off outside tests
    await log.trim_topic("t", COUNT, partition=0)
    for partition in range(3):
        await log.append("t", b"v", partition=partition)
    monkeypatch.setattr(TailRuns, "take", forgetful)
    async with log.consumer("t") as consumer:
        await until(lambda: core_of(consumer)._buffer, "the response has arrived")
        assert core_of(consumer)._buffer.has_tail
        records = await consumer.getmany(WAIT_MS)
        assert sorted(each[1:3] for each in records) == [(0, COUNT), (1, 0), (2, 0)]
        with pytest.raises(QuorumlogError) as raised:
            await consumer.getmany(WAIT_MS)
        assert_names(raised.value, records[1].offset, records[1].offset, records[1].partition)
        assert await consumer.getmany(50) == []


async def test_a_pause_does_not_hide_a_position_that_has_moved_back(log):
    async with log.consumer("t") as consumer:
        await read(consumer)
        core_of(consumer).cursors["t", 0].position = 4
        await consumer.pause()
        await consumer.resume()
        with pytest.raises(QuorumlogError) as raised:
            await many(consumer)
        assert_names(raised.value, 4, COUNT - 1)


# Records that may be delivered again.


@pytest.mark.parametrize("options", [{}, {"group": "g"}])
async def test_a_seek_repeats_records(log, options):
    async with log.consumer("t", **options) as consumer:
        await read(consumer)
        await consumer.seek("t", 0, 3)
        assert await read(consumer, COUNT - 3) == list(range(3, COUNT))
        await consumer.close()


async def test_a_reverse_read_descends_and_repeats_records_after_a_seek(log):
    async with log.consumer("t", reverse=True) as consumer:
        assert await read(consumer) == list(reversed(range(COUNT)))
        await consumer.seek("t", 0, 3)
        assert await read(consumer, 4) == [3, 2, 1, 0]


@pytest.mark.parametrize("options", [{}, {"value_deserializer": lambda raw: int(raw)}, {"reverse": True}])
@pytest.mark.parametrize("way", [many, batch])
@pytest.mark.parametrize("pauses", [False, True])
async def test_records_that_were_read_ahead_are_delivered_later(log, options, way, pauses):
    async with log.consumer("t", **options) as consumer:
        first = await one(consumer)
        if pauses:
            await consumer.pause()
            await consumer.resume()
        offsets = first + await read(consumer, COUNT - 1, way)
    assert offsets == sorted(range(COUNT), reverse="reverse" in options)


async def test_a_partition_that_is_assigned_again_begins_at_the_start(log):
    async with log.consumer("t") as consumer:
        await read(consumer)
        await consumer.assign([("t", 1)])
        await consumer.assign([("t", 0)])
        assert await read(consumer) == list(range(COUNT))


async def test_a_recreated_topic_begins_at_offset_zero(log):
    async with log.consumer("t") as consumer:
        await read(consumer)
        await consumer.pause()
        await log.delete_topic("t")
        await log.create_topic("t", 3)
        await write(log)
        await consumer.resume()
        with pytest.raises(TopicReplaced):
            await many(consumer)
        assert await read(consumer) == list(range(COUNT))


async def test_a_rebalance_redelivers_uncommitted_records(log):
    await log.create_topic("two", 2)
    for partition in range(2):
        await log.append("two", b"v", partition=partition)
    async with log.consumer("two", group="g", commit="manual") as consumer:
        assert await read(consumer, 2) == [0, 0]
        assert await consumer.getmany(0) == []  # it has no record in flight
        async with log.consumer("two", group="g", commit="manual") as other:
            await until(other.assignment, "the other member has a partition")
        assert await read(consumer, 1) == [0]


# The rest needs calls that the two flavours do not share.


@pytest.fixture
def blocking(tmp_path):
    with quorumlog.open(tmp_path) as opened:
        opened.create_topic("t", 1)
        opened.create_topic("out", 1)
        with opened.producer() as producer:
            producer.send_many("t", [b"%d" % n for n in range(COUNT)])
        yield opened


@pytest.fixture
async def embedded(tmp_path):
    async with quorumlog.open_async(tmp_path) as opened:
        await opened.create_topic("t", 1)
        await opened.create_topic("out", 1)
        await write(opened)
        yield opened


async def test_a_failed_transaction_redelivers_its_records(embedded):
    async with embedded.consumer("t", group="g", commit="manual") as consumer:
        await read(consumer)
        with pytest.raises(ZeroDivisionError):  # noqa: PT012
            async with embedded.transaction() as transaction:
                transaction.commit(consumer)
                raise ZeroDivisionError
        assert await read(consumer) == list(range(COUNT))


@pytest.mark.parametrize("options", [{}, {"group": "g", "commit": "before"}])
async def test_an_interrupt_in_a_deserializer_neither_skips_nor_repeats_a_record(embedded, options):
    class Interrupt(BaseException):
        """Like KeyboardInterrupt, which would end pytest."""

    calls = count()

    def deserialize(raw):
        if next(calls) == COUNT + 3:
            raise Interrupt
        return raw

    await write(embedded)
    async with embedded.consumer("t", value_deserializer=deserialize, **options) as consumer:
        await until(lambda: sum(each.fetched for each in consumer._core.cursors.values()) == 2 * COUNT)
        with pytest.raises(Interrupt):
            await consumer.getmany(WAIT_MS)
        assert await consumer.position("t", 0) == 0
        assert await read(consumer, 2 * COUNT) == list(range(2 * COUNT))


async def test_a_queue_redelivers_a_job(embedded):
    await embedded.create_topic("jobs", 1)
    await embedded.append("jobs", b"v")
    async with embedded.queue("jobs", group="workers") as queue:
        first = await anext(aiter(queue))
        await first.nack("1ms")
        second = await anext(aiter(queue))
        await second.ack()
    assert first.record.offset == second.record.offset == 0


# Processors.


@pytest.fixture
def repeated_input(monkeypatch):
    """Plant a bug after the order check: the first records that a consumer takes end with a duplicate."""
    take = ConsumerCore.take

    def repeating(core, *limits):
        if taken := take(core, *limits):
            monkeypatch.setattr(ConsumerCore, "take", take)
        return taken + taken[-1:]

    monkeypatch.setattr(ConsumerCore, "take", repeating)


def assert_refused(error):
    assert type(error) is QuorumlogError
    assert error.metadata == {"group": "g", "input_count": str(COUNT + 1), "offset_count": str(COUNT)}


def copy(record, results):
    results.send("out", record.value)


async def copy_async(record, results):
    copy(record, results)


VALUES = [b"%d" % n for n in range(COUNT)]


@pytest.mark.parametrize("has_results", [True, False])
async def test_a_processor_refuses_a_repeated_input_and_redelivers(embedded, repeated_input, has_results):
    async with embedded.processor("t", group="g") as processor:
        first = await processor.next_batch()
        for record in first if has_results else ():
            copy(record, first)
        with pytest.raises(QuorumlogError) as raised:
            await processor.next_batch()
        assert_refused(raised.value)
        second = await processor.next_batch()
        for record in second:
            copy(record, second)
        await processor.commit()
    assert [each.value async for each in embedded.consumer("out", end="latest")] == VALUES


def test_a_blocking_processor_refuses_a_repeated_input(blocking, repeated_input):
    with pytest.raises(QuorumlogError) as raised, blocking.processor("t", group="g") as processor:  # noqa: PT012
        for each in processor:
            for record in each:
                copy(record, each)
    assert_refused(raised.value)
    assert list(blocking.consumer("out", end="latest")) == []


@pytest.fixture
def one_commit(monkeypatch):
    """On a slow machine, process() would commit a part of the batch first."""
    monkeypatch.setattr("quorumlog.client.transaction.batch_run.STEP_S", 3600)


async def test_process_refuses_a_repeated_input(embedded, repeated_input, one_commit):
    with pytest.raises(QuorumlogError) as raised:
        await embedded.process("t", group="g", handler=copy_async, idle_ms=1000)
    assert_refused(raised.value)
    assert [each async for each in embedded.consumer("out", end="latest")] == []


def test_blocking_process_refuses_a_repeated_input(blocking, repeated_input, one_commit):
    with pytest.raises(QuorumlogError) as raised:
        blocking.process("t", group="g", handler=copy, idle_ms=1000)
    assert_refused(raised.value)
    assert list(blocking.consumer("out", end="latest")) == []


async def test_a_processor_commits_a_dropped_batch_when_it_is_redelivered(embedded):
    async with embedded.processor("t", group="g") as processor:
        await processor.next_batch()
        processor.drop()
        again = await processor.next_batch()
        for record in again:
            copy(record, again)
        await processor.commit()
    assert [each.value async for each in embedded.consumer("out", end="latest")] == VALUES
