"""A consumer or processor commits only what it knows to be processed, however the program ends."""

import asyncio
import contextlib
import pickle
import sqlite3
import time
from itertools import islice

import pytest

import quorumlog
from quorumlog.client import GroupFenced, SqlOffsets, UncommittedRecords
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


def zipped(records):
    return list(zip(range(len(records)), records, strict=False))


def commit_a_batch(consumer):
    list(four(consumer))
    consumer.commit()


def commit_in_a_loop(consumer):
    loop_to_offset_3(consumer)
    consumer.commit()


def commit_half_a_batch(consumer):
    four(consumer)
    consumer.commit({("in", 0): 2})


# Way to read -> the committed offset, however the consumer ends.
READS = {
    "loop": (loop_to_offset_3, 3),
    "loop, first record": (loop_to_offset_0, 0),
    "loop with commit()": (commit_in_a_loop, 4),
    "half a batch with commit()": (commit_half_a_batch, 2),
    "batch with commit()": (commit_a_batch, 4),
    "one getone": (lambda consumer: consumer.getone(), 0),
    "three getones": (lambda consumer: [consumer.getone() for _ in range(3)], 2),
    "batch untouched": (four, 0),
    "batch copied": (lambda consumer: sorted(four(consumer)), 0),
    "second batch copied": (lambda consumer: [list(four(consumer)) for _ in range(2)], 4),
    "batch left half-way": (lambda consumer: any(each.offset == 1 for each in four(consumer)), 0),
    "batch indexed in full": (lambda consumer: consumer.getmany(WAIT_MS, 1)[0], 0),
    "columns copied": (lambda consumer: list(consumer.getbatch().values), 0),
    "first batch zipped": (lambda consumer: zipped(four(consumer)), 0),
    "second batch left at its last": (lambda consumer: (four(consumer), zipped(four(consumer))), 4),
    "batch copied and searched": (lambda consumer: find(own := four(consumer), list(own)[1]), 0),
    "batch given back": (lambda consumer: (list(four(consumer)), consumer.redeliver()), 0),
}
# The ways that have looped over their whole last batch.
WHOLE = {way for way in READS if "copied" in way or "zipped" in way}


@pytest.mark.slow
@pytest.mark.parametrize("way", READS)
def test_no_ending_commits_the_last_delivery(log, way):
    read, expected = READS[way]
    found = []
    for ending in ("with", "close", "exception", "finally"):
        is_told = ending == "with" and way in WHOLE
        told = pytest.raises(UncommittedRecords, match=r"last batch .* commit\(\) .* redeliver\(\)")
        with told if is_told else contextlib.suppress(Failure):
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
    assert found == [expected] * 4


@pytest.mark.parametrize("ending", ["with", "close"])
def test_the_end_of_the_client_is_the_end_of_its_consumers(log, tmp_path, ending):
    consumer = log.consumer("in", group="g")
    loop_to_offset_3(consumer)
    log.close() if ending == "close" else log.__exit__(None, None, None)
    with quorumlog.open(tmp_path / "log") as again:
        assert committed(again) == 3


@pytest.mark.parametrize("reader", ["consumer", "processor"])
@pytest.mark.parametrize("ending", ["with", "close"])
def test_the_end_of_the_client_reports_an_uncommitted_batch(log, tmp_path, caplog, reader, ending):
    own = getattr(log, reader)("in", group="g")
    list(four(own) if reader == "consumer" else own.next_batch())
    if ending == "with":
        with pytest.raises(UncommittedRecords, match="in/0 from offset 0"):
            log.__exit__(None, None, None)
    else:
        log.close()
        eventually(lambda: "the last batch was not committed" in caplog.text, "it warns")
    with quorumlog.open(tmp_path / "log") as again:
        assert committed(again) == 0


@pytest.mark.parametrize("ending", ["with", "close", "client"])
@pytest.mark.parametrize(("way", "expected"), [("loop", 3), ("one", 0), ("a batch", 0), ("cancelled", 3)])
async def test_the_asynchronous_consumer_has_the_same_rules(alog, tmp_path, way, ending, expected):
    async def hang_at_offset_3():
        async for record in consumer:
            if record.offset == 3:
                asyncio.current_task().cancel()
                await asyncio.Event().wait()

    consumer = alog.consumer("in", group="g")
    if way == "loop":
        async for record in consumer:
            if record.offset == 3:
                break
    elif way == "one":
        await consumer.getone()
    elif way == "cancelled":
        await asyncio.wait([asyncio.create_task(hang_at_offset_3())])
    else:
        list(await consumer.getmany(WAIT_MS, 4))

    if ending == "with" and way == "a batch":
        with pytest.raises(UncommittedRecords):
            await consumer.__aexit__(None, None, None)
    elif ending == "with":
        await consumer.__aexit__(None, None, None)
    elif ending == "close":
        await consumer.close()
    await alog.close()
    async with quorumlog.open_async(tmp_path / "log") as again:
        assert (await again.describe_group("g")).offsets["in", 0] == expected


# A program that leaves a loop, and reads on.


def told(remedy="redeliver"):
    return pytest.raises(UncommittedRecords, match=rf"a loop was left .* commit\(\) .* {remedy}\(\)")


def choose(reader, choice, read, remedy="redeliver"):
    """Make a choice after a left loop, before or after the error of the next read."""
    if choice.startswith("catch"):
        with told(remedy):
            read(reader)
    if choice != "catch":
        getattr(reader, "commit" if choice.endswith("commit") else remedy)()


CHOICES = ["catch", "commit", "redeliver", "catch, commit", "catch, redeliver"]
NEXT_READS = {
    "loop": lambda consumer: next(iter(consumer)).offset,
    "next": lambda consumer: next(consumer).offset,
    "getone": lambda consumer: consumer.getone().offset,
    "getmany": lambda consumer: four(consumer)[0].offset,
    "getbatch": lambda consumer: consumer.getbatch().offsets[0],
    "batches": lambda consumer: next(consumer.batches()).offsets[0],
}


@pytest.mark.parametrize(
    ("choice", "read"), [*(("catch", read) for read in NEXT_READS), *((each, "loop") for each in CHOICES[1:])]
)
def test_after_a_left_loop_the_program_chooses(log, choice, read):
    with log.consumer("in", group="g") as consumer:
        loop_to_offset_3(consumer)
        choose(consumer, choice, NEXT_READS[read])
        assert NEXT_READS[read](consumer) == (4 if choice.endswith("commit") else 3)


def test_chunks_that_are_committed_come_once(log):
    with log.consumer("in", group="g") as consumer:
        seen = []
        for _ in range(3):
            seen += [record.offset for record in islice(consumer, 3)]
            consumer.commit()
    assert seen == list(range(9))


def test_a_read_inside_a_loop_does_not_leave_it(log):
    seen = []
    with log.consumer("in", group="g") as consumer:
        for record in consumer:
            seen += [record.offset, *(each.offset for each in consumer.getmany(WAIT_MS, 1))]
            if len(seen) == COUNT:
                consumer.commit()
                break
    assert seen == list(range(COUNT))


def test_a_loop_that_the_consumers_own_error_has_ended_leaves_nothing_in_doubt(log):
    def picky(value):
        return 1 / (int(value) - 2)

    with log.consumer("in", group="g", value_deserializer=picky) as consumer:
        with pytest.raises(quorumlog.DeserializationFailed):
            list(consumer)
        assert next(iter(consumer)).offset == 3


def test_an_inner_loop_does_not_hide_that_the_outer_one_was_left(log):
    with log.consumer("in", group="g") as consumer:
        for record in consumer:
            if record.offset == 5:
                break
            if record.offset == 0:
                consumer.commit()
                assert len(list(islice(consumer, 2))) == 2
                consumer.commit()
        choose(consumer, "catch", NEXT_READS["loop"])
        assert NEXT_READS["loop"](consumer) == 5


def test_a_loop_is_not_blamed_for_what_is_read_after_its_commit(log):
    with log.consumer("in", group="g") as consumer:
        kept = iter(consumer)
        next(kept)
        consumer.commit()
        consumer.getone()
        del kept
        assert consumer.getone().offset == 2


async def test_a_kept_iterator_does_not_hide_that_its_loop_was_left(alog):
    async with alog.consumer("in", group="g") as consumer:
        kept = aiter(consumer)
        await anext(kept)
        with told():
            await anext(aiter(kept))
        async with contextlib.aclosing(consumer.batches()) as batches:
            assert (await anext(batches)).offsets[0] == 0
        with told():
            await consumer.getone()
        assert (await consumer.getone()).offset == 0


@pytest.mark.parametrize("read", ["getone", "getmany", "getbatch"])
async def test_a_loop_inside_an_abandoned_generator_was_left(alog, read):
    async def passed_on(records):
        async for record in records:
            yield record

    async with alog.consumer("in", group="g") as consumer:
        async for _ in passed_on(passed_on(consumer)):
            break
        with told():
            await getattr(consumer, read)()
        assert (await consumer.getone()).offset == 0


def test_a_kept_iterator_of_a_processor_is_no_different_and_outlasts_idleness(log):
    with log.processor("in", group="g", idle_ms=50) as processor:
        kept = iter(processor)
        next(kept)
        with told("drop"):
            next(iter(kept))
        assert sum(map(len, kept)) == COUNT
        log.append("in", b"more")
        assert sum(map(len, kept)) == 1


@pytest.mark.parametrize("choice", ["catch", "redeliver"])
def test_a_rolled_back_batch_is_redelivered_from_the_offset_in_the_database(log, tmp_path, choice):
    offsets = SqlOffsets(lambda: sqlite3.connect(tmp_path / "db"))
    offsets.create_table()
    with (
        contextlib.closing(sqlite3.connect(tmp_path / "db")) as database,
        log.consumer("in", group="g", offsets=offsets) as consumer,
    ):
        for record in consumer.getmany(WAIT_MS):
            offsets.save(database, record)
            if record.offset == 1:
                database.commit()
            if record.offset == 5:
                database.rollback()
                break
        choose(consumer, choice, four)
        assert four(consumer)[0].offset == 2


def test_a_seek_settles_a_left_loop(log):
    with log.consumer("in", group="g") as consumer:
        loop_to_offset_3(consumer)
        consumer.seek("in", 0, 1)
        assert next(iter(consumer)).offset == 1


def test_slices_of_one_iterator_are_one_loop(log):
    with log.consumer("in", group="g") as consumer:
        records = iter(consumer)
        assert [record.offset for _ in range(3) for record in islice(records, 2)] == list(range(6))


@pytest.mark.parametrize("loop", ["records", "batches"])
@pytest.mark.parametrize("read", ["loop", "getone", "getmany"])
@pytest.mark.parametrize("choice", ["catch", "commit", "redeliver"])
async def test_an_asynchronous_program_chooses_too(alog, loop, read, choice):
    async def next_offset():
        if read == "getmany":
            return (await consumer.getmany(WAIT_MS))[0].offset
        return (await (consumer.getone() if read == "getone" else anext(aiter(consumer)))).offset

    await alog.append("in", b"more")
    async with alog.consumer("in", group="g") as consumer:
        async for _ in consumer if loop == "records" else consumer.batches():
            break
        if choice == "catch":
            with told():
                await next_offset()
        else:
            await getattr(consumer, choice)()
        assert await next_offset() == (0 if choice != "commit" else 1 if loop == "records" else COUNT)


def test_a_new_loop_over_batches_begins_with_the_last_batch(log):
    with log.consumer("in", group="g") as consumer:
        list(next(consumer.batches()).values)
        choose(consumer, "catch", NEXT_READS["batches"])
        assert next(consumer.batches()).offsets[0] == 0


def find(items, wanted):
    assert wanted in iter(items)


# A pass over a batch of the ten records -> the offset of the next record.
PASSES = {
    "left half-way": ("getmany", lambda records: find(records, records[2]), 2),
    "left at its last": ("getmany", lambda records: find(records, records[9]), 9),
    "zipped second": ("getmany", zipped, 9),
    "left after a scan": ("getmany", lambda records: find(records, list(records)[2]), 2),
    "left in reverse": ("getmany", lambda records: next(reversed(records)), 0),
    "left after a sort": ("getmany", lambda records: find(records.reverse() or records, records[5]), 0),
    "finished": ("getmany", list, COUNT),
    "finished after a peek": ("getmany", lambda records: (next(iter(records)), list(records)), COUNT),
    "never begun": ("getmany", iter, COUNT),
    "indexed": ("getmany", lambda records: records[0], COUNT),
    "values left": ("getbatch", lambda batch: find(batch.values, b"5"), 5),
    "records left": ("getbatch", lambda batch: any(each.offset == 5 for each in batch.records()), 5),
    "records finished": ("getbatch", lambda batch: list(batch.records()), COUNT),
    "columns zipped": ("getbatch", lambda batch: list(zip(batch.offsets, batch.values, strict=False)), COUNT),
}


@pytest.mark.parametrize("way", PASSES)
def test_the_rest_of_a_batch_whose_loop_was_left_is_redelivered(log, way):
    method, handle, expected = PASSES[way]
    with log.consumer("in", group="g") as consumer:
        handle(getattr(consumer, method)(WAIT_MS))
        log.append("in", b"more")
        if expected < COUNT:
            choose(consumer, "catch", four)
        assert consumer.getmany(WAIT_MS)[0].offset == expected
    assert committed(log) == expected


@pytest.mark.parametrize(
    "read", [lambda own: own.getone(), lambda own: four(own)[0], lambda own: next(iter(own)), next]
)
def test_records_that_were_decoded_ahead_do_not_overtake_that_rest(log, read):
    with log.consumer("in", group="g") as consumer:
        consumer.getone()
        assert any(each.offset == 2 for each in four(consumer))
        choose(consumer, "catch", read)
        assert read(consumer).offset == 2


async def test_every_partition_of_a_batch_that_was_left_is_redelivered(alog):
    await alog.create_topic("wide", partitions=3)
    async with alog.transaction() as transaction:
        for number in range(12):
            transaction.send("wide", b"%d" % number, partition=number % 3)
    done, failed = [], set()
    async with alog.consumer("wide", group="g") as consumer:
        while len(done) < 12:
            for record in await consumer.getmany(WAIT_MS):
                if record.value not in failed:
                    failed.add(record.value)
                    await consumer.redeliver()
                    break
                done.append(int(record.value))
        await consumer.commit()
    assert sorted(done) == list(range(12))


@pytest.mark.parametrize(("is_saved", "expected"), [(True, 1), (False, 0)])
def test_a_new_loop_resumes_at_the_offset_in_the_database(log, tmp_path, is_saved, expected):
    offsets = SqlOffsets(lambda: sqlite3.connect(tmp_path / "db"))
    offsets.create_table()
    with (
        contextlib.closing(sqlite3.connect(tmp_path / "db")) as database,
        log.consumer("in", group="g", offsets=offsets) as consumer,
    ):
        offsets.save(database, next(iter(consumer)))
        database.commit() if is_saved else database.rollback()
        if not is_saved:
            choose(consumer, "catch", NEXT_READS["loop"])
        assert next(iter(consumer)).offset == expected


def test_a_program_that_can_make_no_progress_is_told(log, caplog):
    with log.consumer("in", group="g") as consumer:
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
    ("stop_at", "commits", "expected"), [(None, True, 8), (None, False, 4), (6, False, 4)]
)
def test_a_step_that_is_left_commits_neither_offsets_nor_results(log, stop_at, commits, expected):
    is_whole = stop_at is None and not commits
    with (
        pytest.raises(UncommittedRecords, match=r"drop\(\)") if is_whole else contextlib.nullcontext(),
        log.processor("in", group="g", max_records=4) as processor,
    ):
        for number, batch in enumerate(processor):
            copy(batch, stop_at)
            if number == 1:
                if commits:
                    processor.commit()
                break
    assert (committed(log), results(log)) == (expected, list(range(expected)))


@pytest.mark.parametrize("left", ["inner", "outer"])
@pytest.mark.parametrize("choice", CHOICES)
def test_after_a_left_loop_a_processor_has_each_result_once(log, left, choice):
    with log.processor("in", group="g", max_records=4, idle_ms=50) as processor:
        if left == "inner":
            batch = processor.next_batch()
            for _, record in zipped(batch):
                batch.send("out", record.value)
        else:
            for batch in processor:
                copy(batch)
                break
        choose(processor, choice, lambda own: own.next_batch(), "drop")
        batches = []
        for batch in processor:
            batches.append(batch[0].offset)
            copy(batch)
    assert (batches[0], results(log)) == (4 if choice.endswith("commit") else 0, list(range(COUNT)))


async def test_a_loop_that_starts_again_gets_the_unfinished_step_again(alog):
    async with alog.processor("in", group="g", max_records=4, idle_ms=WAIT_MS) as processor:
        async for batch in processor:
            copy(batch, stop_at=2)
            break
        with told("drop"):
            await anext(aiter(processor))
        async for batch in processor:
            copy(batch)
            if batch[-1].offset == COUNT - 1:
                await processor.commit()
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
        processor.commit()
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
