"""read_key(), read_last(), conditional appends and a key's consumer, on an embedded log in both flavours."""

import asyncio
import datetime as dt
import gc
import itertools
import os
import time
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorumlog
from quorumlog import GuardFailed, InvalidRequest, ProducerRecord, UnknownOption, WrongType
from quorumlog.client.reads import key_paging, key_source, paging
from quorumlog.client.reads.reader import Reader
from quorumlog.client.transaction.transaction import APPENDS_MAX
from quorumlog.node.keys.topic_index import TopicIndex
from quorumlog.node.service.records import pager
from tests.support.interruptions import Interruption, interrupted
from tests.support.waiting import UNIT_S, eventually, until

KEY = b"ada"


@pytest.fixture
async def log(open_log, path):
    async with open_log(path) as opened:
        await opened.create_topic("t", partitions=3)
        yield opened


@pytest.fixture
def blocking(path):
    with quorumlog.open(path) as opened:
        opened.create_topic("t", partitions=3)
        yield opened


async def write(log, numbers):
    """Write the key to each partition in turn, between records of another key."""
    written = []
    for number in numbers:
        written.append(await log.append("t", b"%d" % number, KEY, partition=number % 3))
        await log.append("t", b"other", b"bob", partition=number % 3)
    return written


def numbers(records):
    return [int(each.value) for each in records]


async def consumed(log, **options):
    async with log.consumer("t", key=KEY, **options) as consumer:
        records = [each async for each in consumer]
        assert consumer.finished
    return numbers(records)


# Pages.


@pytest.mark.parametrize("reverse", [False, True])
async def test_pages_have_a_key_s_records_in_the_order_of_the_log(log, reverse):
    await write(log, range(7))
    expected = sorted(range(7), reverse=reverse)
    first = await log.read_key("t", KEY, count=4, reverse=reverse)
    rest = await log.read_key("t", KEY, reverse=reverse, cursor=first.cursor)
    assert (numbers(first), len(first), first.caught_up) == (expected[:4], 4, False)
    assert (numbers(rest.records), rest.caught_up) == (expected[4:], True)
    await write(log, [7])
    later = await log.read_key("t", KEY, reverse=reverse, cursor=rest.cursor)
    assert numbers(later) == ([] if reverse else [7])
    with pytest.raises(InvalidRequest, match="reverse"):
        await log.read_key("t", KEY, reverse=not reverse, cursor=first.cursor)
    with pytest.raises(InvalidRequest, match="another key"):
        await log.read_key("t", b"bob", reverse=reverse, cursor=first.cursor)


async def test_the_last_record_can_be_a_tombstone_or_missing(log):
    assert await log.read_last("t", KEY) is None
    await log.append("t", b"no key")
    assert await log.read_last("t", b"") is None
    *_, written = await write(log, range(5))
    record = await log.read_last("t", bytearray(KEY))
    assert record == await log.read("t", written.offset, partition=written.partition)
    await log.append("t", None, KEY)
    assert (await log.read_last("t", KEY)).value is None


async def test_a_page_ends_at_its_size_limit(log, monkeypatch):
    monkeypatch.setattr(paging, "PAGE_BYTES", 1)
    for _ in range(6):
        await log.append("t", bytes(1_000_000), KEY)
    page = await log.read_key("t", KEY, count=10)
    assert 0 < len(page) < 6
    assert not page.caught_up


@pytest.mark.parametrize("reverse", [False, True])
async def test_a_read_outlasts_its_timeout_while_the_node_is_indexing(path, monkeypatch, reverse):
    async with quorumlog.open_async(path) as log:
        await log.create_topic("t", partitions=3)
        await write(log, range(3))
        cover, loop = TopicIndex.cover, asyncio.get_running_loop()
        ready_s = loop.time() + 1.5

        async def slowly(*arguments):
            await asyncio.sleep(0.02)
            return loop.time() > ready_s and await cover(*arguments)

        monkeypatch.setattr(TopicIndex, "cover", slowly)
        object.__setattr__(log._connection.options, "request_timeout_ms", 600)
        assert numbers(await log.read_key("t", KEY, reverse=reverse)) == sorted(range(3), reverse=reverse)


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"key": None}, WrongType, "key"),
        ({"key": "text"}, WrongType, "key: expected bytes, got str; encode it$"),
        ({"key": bytes(513)}, InvalidRequest, "512"),
        ({"count": 0}, InvalidRequest, "count"),
        ({"cursor": 7}, WrongType, "cursor"),
        ({"cursor": ""}, InvalidRequest, "cursor"),
        ({"cursor": "nonsense"}, InvalidRequest, "cursor"),
        ({"reverse": "no"}, WrongType, "reverse"),
        ({"topic": "missing"}, quorumlog.UnknownTopic, "missing"),
    ],
)
def test_a_read_names_a_wrong_argument(blocking, options, error, message):
    with pytest.raises(error, match=message):
        blocking.read_key(**{"topic": "t", "key": KEY} | options)


@pytest.mark.parametrize(("origin", "other"), [("t", "newer"), ("newer", "t")])
def test_the_cursor_of_another_topic_is_refused(blocking, origin, other):
    blocking.create_topic("newer", partitions=3)
    with pytest.raises(InvalidRequest, match="for another topic"):
        blocking.read_key(other, KEY, cursor=blocking.read_key(origin, KEY).cursor)


# Conditional appends.


async def test_an_append_needs_the_key_s_newest_record(log):
    first = await log.append("t", b"0", KEY, if_unchanged=None)
    stale = await log.read_last("t", KEY)
    await log.append("t", b"other", b"bob", partition=first.partition)
    second = await log.append("t", b"1", KEY, {"h": b"x"}, (first.partition + 1) % 3, 5, if_unchanged=first)
    for version in None, first, stale:
        with pytest.raises(GuardFailed):
            await log.append("t", b"-1", KEY, if_unchanged=version)
    newest = await log.read_last("t", KEY)
    assert newest[1:5] == (second.partition, second.offset, 5, second.timestamp_ms)
    assert newest.headers == (("h", b"x"),)
    await log.append("t", b"2", KEY, if_unchanged=newest)
    assert numbers(await log.read_key("t", KEY)) == [0, 1, 2]
    await log.append("t", None, KEY)
    with pytest.raises(GuardFailed):  # a tombstone is a record
        await log.append("t", b"-1", KEY, if_unchanged=None)


async def test_a_burst_of_conditional_appends_takes_few_producer_ids(path):
    async with quorumlog.open_async(path) as log:
        await log.create_topic("t")
        appends = (log.append("t", b"v", b"%d" % each, if_unchanged=None) for each in range(2 * APPENDS_MAX))
        assert len({each.offset for each in await asyncio.gather(*appends)}) == 2 * APPENDS_MAX
        assert len(log._transactors._idle) <= APPENDS_MAX


async def test_a_record_of_a_deleted_topic_fails_on_its_successor(log):
    old = await log.append("t", b"old", KEY)
    await log.delete_topic("t")
    await log.create_topic("t", partitions=3)
    await until(lambda: time.time() * 1000 > old.timestamp_ms + 1)
    new = await log.append("t", b"new", KEY, if_unchanged=None)
    assert new[:3] == old[:3]
    with pytest.raises(GuardFailed):
        await log.append("t", b"stale", KEY, if_unchanged=old)


def test_a_condition_names_a_wrong_argument(blocking):
    blocking.create_topic("u")
    blocking.append("t", b"v", KEY)
    keyless = blocking.read("u", blocking.append("u", b"v").offset)
    record = blocking.read_last("t", KEY)
    for topic, options, error, message in [
        ("u", {}, InvalidRequest, "topic u"),
        ("t", {"key": b"bob"}, InvalidRequest, "key b'bob'"),
        ("u", {"if_unchanged": keyless}, InvalidRequest, "got one with None"),
        ("t", {"key": None}, WrongType, "requires `key`"),
        ("t", {"if_unchanged": True}, WrongType, "expected a Record"),
        ("t", {"if_unchanged": 0}, WrongType, "expected a Record"),
        ("t", {"if_unchanged": record._replace(offset=-1)}, InvalidRequest, "offset"),
        ("t", {"partition": 0, "expected_end": 0}, InvalidRequest, "expected_end"),
        ("t", {"value": bytes(1 << 20)}, quorumlog.RecordTooLarge, "too large"),
        ("missing", {"if_unchanged": None}, quorumlog.UnknownTopic, "missing"),
    ]:
        with pytest.raises(error, match=message):
            blocking.append(topic, **{"value": b"v", "key": KEY, "if_unchanged": record} | options)
    assert len(blocking.read_key("t", KEY)) == 1


def test_a_transaction_guards_keys_that_it_writes_or_only_reads(blocking):
    def transfer(ada, limit):
        with blocking.transaction(key_serializer=str.encode) as transaction:
            transaction.send("t", b"debit", "ada", if_unchanged=ada)
            transaction.send("t", b"credit", "bob")
            transaction.expect_newest("limits", "ada", limit)
        return transaction.result.records[0]

    blocking.create_topic("limits")
    first = transfer(None, None)
    limit = blocking.append("limits", b"100", KEY)
    for stale in (None, limit), (first, None):
        with pytest.raises(GuardFailed):
            transfer(*stale)
    with blocking.consumer("t", key=KEY, key_deserializer=bytes.decode) as consumer:
        transfer(consumer.getone(), limit)
    assert len(blocking.read_key("t", b"bob")) == 2


# The consumer.


async def test_a_consumer_replays_and_follows_a_key_into_added_partitions(log):
    await write(log, range(4))
    async with log.consumer("t", key=KEY) as consumer:
        assert numbers(await consumer.getmany()) == [0, 1, 2, 3]
        assert await consumer.getmany(10) == []
        await log.add_partitions("t", 5, force=True)
        for number in 4, 5, 6:
            await log.append("t", b"%d" % number, KEY, partition=8 - number)
        assert numbers([await consumer.getone() for _ in range(3)]) == [4, 5, 6]
        assert not consumer.finished
    with pytest.raises(quorumlog.ClientClosed):
        await consumer.getone()


async def test_start_end_and_reverse_choose_a_key_s_records(log, monkeypatch):
    monkeypatch.setattr(key_source, "_PAGE_RECORDS", 2)
    early = await write(log, range(3))
    since_ms = early[-1].timestamp_ms + 2
    await until(lambda: time.time() * 1000 > since_ms + 1)
    async with log.producer() as producer:  # one batch, so these have the same append time
        await producer.send_records("t", [ProducerRecord(b"%d" % each, KEY) for each in range(3, 10)])
    since = dt.datetime.fromtimestamp(since_ms / 1000, dt.UTC)
    for start, first in (
        ("earliest", 0),
        ("-1h", 0),
        (since, 3),
        (-1, 9),
        (-2, 8),
        (-8, 2),
        (-99, 0),
        ("latest", 10),
    ):
        assert await consumed(log, start=start, end="latest") == [*range(first, 10)]
        assert await consumed(log, start=start, reverse=True) == [*range(first, 10)][::-1]


async def test_entering_the_block_fixes_latest(log, monkeypatch):
    monkeypatch.setattr(key_source, "_PAGE_RECORDS", 1)
    async with log.consumer("t", key=KEY, end="latest") as empty:
        written = await write(log, range(5))
        assert [each async for each in empty] == []
    async with (
        log.consumer("t", key=KEY, start="latest") as new,
        log.consumer("t", key=KEY, end="latest") as old,
        log.consumer("t", key=KEY, end="latest") as without_last,
    ):
        await until(lambda: time.time() * 1000 > written[-1].timestamp_ms + 1)
        await write(log, [5, 6])
        assert int((await new.getone()).value) == 5
        assert numbers([each async for each in old]) == [0, 1, 2, 3, 4]
        await log.redact("t", written[-1].partition, written[-1].offset)
        assert numbers([each async for each in without_last]) == [0, 1, 2, 3]


@pytest.mark.parametrize("options", [{}, {"end": "latest"}, {"reverse": True}, {"start": -6}])
async def test_a_consumer_resumes_after_any_record(log, monkeypatch, options):
    monkeypatch.setattr(key_source, "_PAGE_RECORDS", 3)
    await write(log, range(8))
    reverse = options.get("reverse", False)
    expected = sorted(range(8), reverse=reverse)[options.get("start", 0) :]
    cursor, chain = None, []
    async with log.consumer("t", key=KEY, **options) as whole:
        for count in range(1, len(expected) + 1):
            await whole.getone()
            assert (
                numbers(await log.read_key("t", KEY, cursor=whole.cursor, reverse=reverse))
                == expected[count:]
            )
            async with log.consumer("t", key=KEY, cursor=cursor, **options) as part:
                chain.append(await part.getone())
            cursor = part.cursor
    assert numbers(chain) == expected


async def test_a_cursor_inside_a_page_survives_redactions(log):
    written = await write(log, range(8))
    async with log.consumer("t", key=KEY) as consumer:
        assert numbers(await consumer.getmany(max_records=5)) == [0, 1, 2, 3, 4]
    for each in written[1], written[4]:
        await log.redact("t", each.partition, each.offset)
    assert await consumed(log, cursor=consumer.cursor, end="latest") == [5, 6, 7]


async def test_a_consumer_continues_after_a_record_that_cannot_be_deserialized(log):
    for value in b"x", b"1", b"y", b"z", b"2":
        await log.append("t", value, KEY)
    seen = []
    async with log.consumer("t", key=KEY, end="latest", value_deserializer=int) as consumer:
        while not consumer.finished:
            try:
                seen += [each.value for each in await consumer.getmany()]
            except quorumlog.DeserializationFailed as error:
                at_cursor = await log.read_key("t", KEY, count=1, cursor=consumer.cursor)
                seen.append((error.record.value, at_cursor.records[0].value))
    assert seen == [(b"x", b"x"), 1, (b"y", b"y"), (b"z", b"z"), 2]


async def test_a_consumer_raises_if_unread_records_were_trimmed(log):
    await write(log, [0])
    async with log.consumer("t", key=KEY) as consumer:
        await consumer.getone()
        await write(log, [1])
        await log.trim_topic("t", "latest")
        for _ in range(2):
            with pytest.raises(quorumlog.OffsetOutOfRange, match="may have been trimmed"):
                await consumer.getone()
        with pytest.raises(quorumlog.OffsetOutOfRange, match="may have been trimmed"):
            await log.read_key("t", KEY, cursor=consumer.cursor)


async def test_a_waiting_consumer_survives_a_trim_of_other_keys(log):
    await write(log, [0])
    async with log.consumer("t", key=KEY) as consumer:
        await consumer.getone()
        assert await consumer.getmany(100) == []
        for partition in range(3):
            await log.append("t", b"other", b"bob", partition=partition)
        assert await consumer.getmany(100) == []
        await log.trim_topic("t", "latest")
        await write(log, [1])
        assert int((await consumer.getone()).value) == 1


async def test_a_consumer_raises_if_its_topic_is_deleted(log):
    async with log.consumer("t", key=KEY) as consumer:
        assert await consumer.getmany(10) == []
        await log.delete_topic("t")
        with pytest.raises(quorumlog.UnknownTopic):
            await consumer.getone()


async def test_closing_the_log_ends_a_waiting_consumer(open_log, path):
    async with open_log(path) as log:
        await log.create_topic("t")
        consumer = log.consumer("t", key=KEY)
        assert await consumer.getmany(10) == []
        waiting = asyncio.ensure_future(consumer.getone())
        await asyncio.sleep(0)
    with pytest.raises(quorumlog.ClientClosed):
        await asyncio.wait_for(waiting, 20 * UNIT_S)


@pytest.mark.parametrize(
    ("topics", "options", "message"),
    [
        (["t"], {"group": "g"}, "group"),
        (["t"], {"config": {"group.id": "g"}}, "group"),
        (["t"], {"partitions": [0]}, "partitions"),
        (["t"], {"start": 5}, "start"),
        (["t"], {"end": -1}, "end"),
        (["t", "u"], {}, "one topic"),
        ([], {}, "one topic"),
        (["t"], {"key": None}, "got None"),
        (["t"], {"key": False, "cursor": "x"}, "requires `key`"),
    ],
)
def test_a_consumer_refuses_what_cannot_work_with_a_key(blocking, topics, options, message):
    with pytest.raises((UnknownOption, WrongType), match=message):
        blocking.consumer(*topics, **{"key": KEY} | options)


def fill(log, count):
    with log.producer() as producer:
        producer.send_records("t", [ProducerRecord(b"%d" % each, KEY) for each in range(count)])


@pytest.mark.parametrize(
    "read", [lambda each: [next(each)], lambda each: [each.getone()], lambda each: each.getmany()]
)
def test_ctrl_c_loses_no_record(blocking, monkeypatch, read):
    monkeypatch.setattr(key_source, "_PAGE_RECORDS", 2)
    fill(blocking, 30)
    records = []
    with blocking.consumer("t", key=KEY) as consumer:
        for point in itertools.count():
            try:
                records += interrupted(lambda: read(consumer), point // 2 % 90)
            except Interruption:
                continue
            if len(records) == 30:
                break
    assert numbers(records) == [*range(30)]


def test_threads_share_a_consumer(blocking, monkeypatch):
    monkeypatch.setattr(key_source, "_PAGE_RECORDS", 7)
    fill(blocking, 300)
    with blocking.consumer("t", key=KEY, end="latest") as consumer, ThreadPoolExecutor(4) as threads:
        shares = list(threads.map(numbers, [consumer] * 4))
    assert sorted(itertools.chain(*shares)) == [*range(300)]


def test_a_dropped_consumer_closes(blocking):
    consumer = blocking.consumer("t", key=KEY)
    assert consumer.getmany(10) == []
    del consumer
    gc.collect()
    eventually(lambda: not blocking._client._connection.consumers, "the consumer is closed")


def test_a_forked_child_gets_none_of_its_parent_s_records(blocking):
    fill(blocking, 3)
    with blocking.consumer("t", key=KEY, end="latest") as consumer:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # the process has threads
            pid = os.fork()
        if pid == 0:
            try:
                next(consumer)
            except quorumlog.ForkedClient:
                consumer.close()
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(pid, 0)[1] == 0
        assert numbers(consumer) == [0, 1, 2]


async def test_without_a_count_a_key_is_read_whole_or_not_at_all(log, monkeypatch):
    monkeypatch.setattr(paging, "PAGE_BYTES", 1)
    async with log.producer() as producer:
        await producer.send_records("t", [ProducerRecord(b"%d" % number, KEY) for number in range(10_001)])
    for reverse in (False, True):
        whole = await log.read_key("t", KEY, reverse=reverse)
        assert (sorted(numbers(whole)), whole.caught_up) == (list(range(10_001)), True)
    monkeypatch.setattr(key_paging, "WHOLE_KEY_BYTES", 1 << 20)
    with pytest.raises(quorumlog.ResultTooLarge, match=r"`count` .* `cursor`.* consumer\(key="):
        await log.read_key("t", KEY)
    assert len(await log.read_key("t", KEY, count=10_000)) == 10_000


async def test_an_error_after_the_first_records_ends_a_page_but_fails_a_whole_read(log, monkeypatch):
    async def fail_later(self, read, deadline):
        if read.records:
            raise quorumlog.DataDamaged("a batch is corrupt")
        return await request(self, read, deadline)

    request = Reader._request
    await write(log, range(3))
    monkeypatch.setattr(pager, "RECORDS_MAX", 2)
    monkeypatch.setattr(Reader, "_request", fail_later)
    assert not (await log.read_key("t", KEY, count=10)).caught_up
    with pytest.raises(quorumlog.DataDamaged):
        await log.read_key("t", KEY)
