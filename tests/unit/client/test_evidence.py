"""A consumer or processor commits only what it knows to be processed, however the program ends."""

import asyncio
import contextlib
import pickle
import sqlite3
import subprocess
import sys
import time

import pytest

import quorumlog
from quorumlog.client import GroupFenced, SqlOffsets
from quorumlog.client.consumer.group import membership
from tests.support.waiting import UNIT_S, eventually

COUNT = 10
WAIT_MS = int(20_000 * UNIT_S)


class Failure(Exception):
    pass


@pytest.fixture
def log(tmp_path):
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("in")
        log.create_topic("out")
        with log.producer() as producer:
            producer.send_many("in", [b"%d" % number for number in range(COUNT)])
        yield log


@pytest.fixture
async def alog(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("in")
        await log.create_topic("out")
        async with log.producer() as producer:
            await producer.send_many("in", [b"%d" % number for number in range(COUNT)])
        yield log


def committed(log):
    return log.describe_group("g").offsets["in", 0]


# Ways to read. Each stops early, as after a `break` or a caught exception.


def loop_to_offset_3(consumer):
    for record in consumer:
        if record.offset == 3:
            return


def loop_to_offset_0(consumer):
    for _ in consumer:
        return


def four(consumer):
    return consumer.getmany(WAIT_MS, 4)


def empty_by_pop(records):
    while records:
        records.pop(0)


def second_batch_by_index(consumer):
    four(consumer)
    four(consumer)[:]


def commit_in_a_loop(consumer):
    loop_to_offset_3(consumer)
    consumer.commit()


def commit_half_a_batch(consumer):
    four(consumer)
    consumer.commit({("in", 0): 2})


def leave_after_a_scan(consumer):
    records = four(consumer)
    sum(len(record.value) for record in records)
    next(iter(records))


# Way to read -> the committed offset after a `with` block ends normally, after close(), after an exception.
READS = {
    "loop": (loop_to_offset_3, 4, 3, 3),
    "loop, first record": (loop_to_offset_0, 1, 0, 0),
    "loop with commit()": (commit_in_a_loop, 4, 4, 4),
    "half a batch with commit()": (commit_half_a_batch, 2, 2, 2),
    "one getone": (lambda consumer: consumer.getone(), 1, 1, 0),
    "three getones": (lambda consumer: [consumer.getone() for _ in range(3)], 3, 2, 2),
    "batch untouched": (four, 0, 0, 0),
    "batch iterated": (lambda consumer: [record.value for record in four(consumer)], 4, 4, 0),
    "batch reversed": (lambda consumer: list(reversed(four(consumer))), 4, 4, 0),
    "batch left half-way": (lambda consumer: any(each.offset == 1 for each in four(consumer)), 0, 0, 0),
    "batch left at its last": (lambda consumer: any(each.offset == 3 for each in four(consumer)), 0, 0, 0),
    "batch scanned, then left": (leave_after_a_scan, 0, 0, 0),
    "batch indexed in part": (lambda consumer: four(consumer)[-1], 0, 0, 0),
    "batch indexed in full": (lambda consumer: consumer.getmany(WAIT_MS, 1)[0], 1, 1, 0),
    "second batch indexed": (second_batch_by_index, 4, 4, 4),
    "batch sorted": (lambda consumer: four(consumer).sort(reverse=True), 0, 0, 0),
    "batch cleared": (lambda consumer: four(consumer).clear(), 0, 0, 0),
    "batch popped in part": (lambda consumer: four(consumer).pop(0), 0, 0, 0),
    "batch popped in full": (lambda consumer: empty_by_pop(four(consumer)), 4, 4, 0),
    "columns untouched": (lambda consumer: consumer.getbatch(), 0, 0, 0),
    "columns iterated": (lambda consumer: list(consumer.getbatch().values), COUNT, COUNT, 0),
    "columns as records": (lambda consumer: list(consumer.getbatch().records()), COUNT, COUNT, 0),
    "columns left half-way": (lambda consumer: next(iter(consumer.getbatch().values)), 0, 0, 0),
}


@pytest.mark.slow
@pytest.mark.parametrize("way", READS)
def test_what_each_ending_commits(log, way):
    read, *expected = READS[way]
    found = []
    for ending in ("with", "close", "exception", "finally"):
        with contextlib.suppress(Failure):
            consumer = log.consumer("in", group=ending)
            if ending in ("with", "exception"):
                with consumer:
                    read(consumer)
                    if ending == "exception":
                        raise Failure
            else:
                try:
                    read(consumer)
                    if ending == "finally":
                        raise Failure
                finally:
                    consumer.close()
        found.append(log.describe_group(ending).offsets["in", 0])
    assert found == [*expected, expected[-1]]


@pytest.mark.parametrize(("ending", "expected"), [("with", 4), ("close", 3)])
def test_the_end_of_the_client_is_the_end_of_its_consumers(log, tmp_path, ending, expected):
    consumer = log.consumer("in", group="g")
    loop_to_offset_3(consumer)
    log.close() if ending == "close" else log.__exit__(None, None, None)
    with quorumlog.open(tmp_path / "log") as again:
        assert committed(again) == expected


def test_closing_the_client_after_a_failure_redelivers_the_only_record(log, tmp_path):
    consumer = log.consumer("in", group="g")
    with contextlib.suppress(Failure), contextlib.closing(log):
        consumer.getone()
        raise Failure
    with quorumlog.open(tmp_path / "log") as again:
        assert committed(again) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("last_line", "expected"), [("1 / 0", 0), ("pass", 1)])
def test_atexit_knows_of_a_crash(log, tmp_path, last_line, expected):
    log.close()
    program = f"""
import atexit, quorumlog
log = quorumlog.open({str(tmp_path / "log")!r})
consumer = log.consumer("in", group="g")
consumer.getone()
atexit.register(log.close)
{last_line}
"""
    subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=120 * UNIT_S)
    with quorumlog.open(tmp_path / "log") as again:
        assert committed(again) == expected


@pytest.mark.parametrize(
    ("way", "ending", "expected"),
    [
        ("loop", "with", 4),
        ("loop", "close", 3),
        ("loop", "client", 3),
        ("one", "close", 1),
        ("one", "client, failing", 0),
        ("half a batch", "with", 0),
        ("a batch", "close", 4),
        ("a batch", "client, failing", 0),
        ("half the columns", "with", 0),
    ],
)
async def test_the_asynchronous_consumer_has_the_same_rules(alog, tmp_path, way, ending, expected):
    consumer = alog.consumer("in", group="g")
    if way == "loop":
        async for record in consumer:
            if record.offset == 3:
                break
    elif way == "one":
        await consumer.getone()
    elif way == "half the columns":
        next((await consumer.getbatch()).records())
    else:
        any(way == "half a batch" for _ in await consumer.getmany(WAIT_MS, 4))

    if ending == "with":
        await consumer.__aexit__(None, None, None)
    elif ending == "close":
        await consumer.close()
    elif ending == "client, failing":
        try:
            raise Failure
        except Failure:
            await alog.close()
    await alog.close()
    async with quorumlog.open_async(tmp_path / "log") as again:
        assert (await again.describe_group("g")).offsets["in", 0] == expected


def test_a_program_that_can_make_no_progress_is_told(log, caplog):
    with contextlib.closing(log.consumer("in", group="g")) as consumer:
        loop_to_offset_0(consumer)
    assert "1 record(s) will be redelivered" in caplog.text


def test_batches_remain_ordinary_values(log):
    with log.consumer("in", group="g") as consumer:
        records, batch = four(consumer), consumer.getbatch()
    assert isinstance(records, list)
    assert type(copy := pickle.loads(pickle.dumps(records))) is list
    assert copy == records
    assert batch.values == [b"%d" % number for number in range(4, COUNT)]


def test_manual_commits_stay_manual(log):
    with log.consumer("in", group="g", commit="manual") as consumer:
        four(consumer)
        consumer.commit()
        list(four(consumer))
    assert committed(log) == 4


# Processors.


def copy(batch, stop_at=None):
    for record in batch:
        if record.offset == stop_at:
            return
        batch.send("out", record.value)


def results(log):
    return [int(record.value) for record in log.consumer("out", end="latest")]


@pytest.mark.parametrize(
    ("last_step", "expected"),
    [
        (copy, 8),
        (lambda batch: None, 4),
        (lambda batch: copy(batch, stop_at=6), 4),
        (lambda batch: copy(batch, stop_at=7), 4),
        (lambda batch: batch.send("out", batch[0].value), 4),
    ],
    ids=["complete", "untouched", "half-way", "at the last record", "indexed in part"],
)
def test_a_step_that_is_left_half_way_commits_neither_offsets_nor_results(log, last_step, expected):
    with log.processor("in", group="g", max_records=4) as processor:
        for number, batch in enumerate(processor):
            if number == 1:
                last_step(batch)
                break
            copy(batch)
    assert (committed(log), results(log)) == (expected, list(range(expected)))


def test_a_single_step_that_only_counts_makes_progress(log):
    with log.processor("in", group="g") as processor:
        batch = processor.next_batch()
        batch.send("out", b"%d" % len(batch))
    assert (committed(log), results(log)) == (COUNT, [COUNT])


async def test_a_loop_that_starts_again_gets_the_unfinished_step_again(alog):
    async with alog.processor("in", group="g", max_records=4, idle_ms=WAIT_MS) as processor:
        async for batch in processor:
            copy(batch, stop_at=2)
            break
        async for batch in processor:
            copy(batch)
            if batch[-1].offset == COUNT - 1:
                break
    assert [int(record.value) async for record in alog.consumer("out", end="latest")] == list(range(COUNT))


def test_a_batch_that_ctrl_c_kept_from_the_program_is_redelivered(log, monkeypatch):
    with log.processor("in", group="g") as processor:
        run = processor._thread.run

        def interrupted(coroutine):
            run(coroutine)
            raise KeyboardInterrupt

        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
            patch.setattr(processor._thread, "run", interrupted)
            processor.next_batch()
        copy(processor.next_batch())
    assert results(log) == list(range(COUNT))


# Rebalances.


async def test_a_partition_that_is_withdrawn_between_two_records_repeats_nothing(alog, monkeypatch):
    """A loop yields to other tasks between records. A rebalance, like pause(), then discards fetched ones."""
    monkeypatch.setattr(membership, "_TURN_S", -1)

    async def withdraw():
        await consumer.pause()
        await consumer.resume()

    seen = []
    async with alog.consumer("in", group="g") as consumer, asyncio.TaskGroup() as tasks:
        async for record in consumer:
            seen.append(record.offset)
            if len(seen) == 2:
                tasks.create_task(withdraw())
            if record.offset == COUNT - 1:
                break
    assert seen == list(range(COUNT))


async def test_an_earlier_offset_that_is_committed_after_a_transaction_holds(alog):
    async with alog.consumer("in", group="g", commit="manual") as consumer:
        await consumer.getmany(WAIT_MS)
        async with alog.transaction() as tx:
            tx.commit(consumer)
        await consumer.commit({("in", 0): 3})
        consumer._membership._stream.alive_s = time.monotonic() - 3600  # its session has timed out
        assert (await consumer.getmany(WAIT_MS))[0].offset == 3


async def test_a_loop_around_getmany_of_a_finished_consumer_can_be_cancelled(alog):
    async with alog.consumer("in", end="latest") as consumer:
        assert len(await consumer.getmany(WAIT_MS)) == COUNT
        other = asyncio.create_task(asyncio.sleep(0))
        for _ in range(10):
            assert await consumer.getmany() == []
        assert other.done()


# Offsets in a database.


@pytest.mark.slow
@pytest.mark.parametrize("partition_returns", [False, True])
def test_a_fenced_save_rewinds_every_partition_to_the_database(log, tmp_path, partition_returns):
    def connect():
        return sqlite3.connect(tmp_path / "db")

    def save(store, records):
        with database:
            database.executemany("insert into done values (?)", [[int(each.value)] for each in records])
            store.save(database, *records)

    def rows():
        return sorted(number for (number,) in database.execute("select * from done"))

    log.create_topic("wide", partitions=2)
    with log.producer() as producer:
        for number in range(20):
            producer.send("wide", b"%d" % number, partition=number % 2)
    first, second, gathered = SqlOffsets(connect), SqlOffsets(connect), []
    first.create_table()
    with contextlib.closing(connect()) as database, log.consumer("wide", group="g", offsets=first) as one:
        database.execute("create table done (number integer)")
        eventually(lambda: gathered.extend(one.getmany()) or len(gathered) == 20, "all are gathered")
        with log.consumer("wide", group="g", offsets=second) as two:
            eventually(lambda: one.getmany(50) or two.assignment(), "a partition has moved")
            (moved,) = two.assignment()
            if partition_returns:
                eventually(lambda: save(second, two.getmany(50)) or len(rows()) == 10, "it is processed")
                two.close()
                eventually(lambda: len(one.assignment()) == 2, "the partition is back")
            with pytest.raises(GroupFenced):
                save(first, gathered)
            kept = [each for each in gathered if each.partition != moved.partition]
            with pytest.raises(GroupFenced):
                save(first, kept[-1:])  # it would skip the records before it
        eventually(lambda: save(first, one.getmany(50)) or len(rows()) >= 20, "all are saved")
        assert rows() == list(range(20))
