"""Reads that follow one key, over gRPC and HTTP."""

import asyncio
import itertools
import re
from base64 import b64encode
from contextlib import contextmanager
from unittest.mock import patch

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.http.api import events
from quorumlog.node.keys import scanning
from quorumlog.node.service.read_quota import ReadQuota
from quorumlog.node.service.records import consume as consume_module
from quorumlog.node.service.records import key_pager, pager
from quorumlog.node.service.records.cursor import KEY_BYTES_MAX, Cursor
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.local_node import TIMEOUT_S, error_info
from tests.support.node.http_api import ENABLED, EVENTS, Stream, read, refusal
from tests.support.records import values, write
from tests.support.waiting import until

MINE = {"key": b"mine", "all_partitions": True}
QUERY = {"key": "mine", "all_partitions": "true"}


@pytest.fixture
async def node(start_node, monkeypatch):
    # A stream reads for itself when it reports its progress, which would hide a watch that does not wake it.
    monkeypatch.setattr(consume_module, "_PROGRESS_S", 2 * TIMEOUT_S)
    node = await start_node(**ENABLED)
    await node.create("orders", 3)
    return node


@pytest.fixture
async def admin(node):
    async with AsyncClient(node.address) as client:
        yield client


def mine(value):
    return {"key": b"mine", "value": value}


def other(value=b"other"):
    return {"key": b"theirs", "value": value}


async def append(node, partition, *records):
    await RecordsStub(node.channel).Produce(write("orders", *records, partition=partition))


async def consume(node, **fields):
    request = ConsumeRecordsRequest(topic="orders", **fields)
    return await RecordsStub(node.channel).Consume(request, timeout=TIMEOUT_S)


def stream(node, **fields):
    request = ConsumeRecordsRequest(topic="orders", **fields)
    return RecordsStub(node.channel).ConsumeStream(request, timeout=TIMEOUT_S)


async def reason_of(call):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return error_info(raised.value).reason


def watches(node):
    return node.node._parts.services.reads.key_watches._watches


def followers(node):
    groups = [group for watch in watches(node).values() for group in watch.followers.values()]
    return [each for group in groups for each in group if not each.woken.done()]


async def sleeping(node, count=1, covered=None):
    """Wait until so many reads wait for their keys, and their watch has reached these offsets."""

    def is_reached():
        return covered is None or [list(each._covered.values()) for each in watches(node).values()] == [
            covered
        ]

    await until(lambda: len(followers(node)) == count and is_reached())


async def following(node, **fields):
    call, before = stream(node, **(MINE | fields)), len(followers(node))
    assert not (await call.read()).records
    await sleeping(node, before + 1)
    return call


async def next_records(call):
    while not (response := await call.read()).records:
        pass
    return response


async def test_a_read_returns_exactly_its_key_with_tombstones_and_confirms_it(node):
    near = [{"key": each, "value": b"near"} for each in (b"min", b"mine ", b"MINE")]
    await append(node, 0, mine(b"1"), b"keyless", *near, {"key": b"mine"}, {"key": b"", "value": b"empty"})
    await append(node, 2, other(), mine(b"2"), mine(b"3"), other())
    await append(node, 1, b"a batch without keys")

    found = await consume(node, **MINE)
    got = [(each.partition, each.offset, each.HasField("value")) for each in found.records]
    assert got == [(0, 0, True), (0, 5, False), (2, 1, True), (2, 2, True)]
    assert (found.key, found.caught_up, Cursor.parse(found.cursor).offsets) == (b"mine", True, [7, 1, 4])

    one = await consume(node, key=b"mine", partition=2, with_append_times=True)
    assert (values(one.records), one.next_offset, one.caught_up) == ([b"2", b"3"], 4, True)
    assert all(each.append_time_ms for each in one.records)

    empty = await consume(node, key=b"", all_partitions=True)
    assert (values(empty.records), empty.HasField("key")) == ([b"empty"], True)
    assert not (await consume(node, all_partitions=True)).HasField("key")


async def test_a_read_of_one_record_by_offset_is_filtered_too(node):
    await append(node, 0, other(), mine(b"1"), other(), mine(b"2"))
    found = await consume(node, key=b"mine", partition=0, offset=0, max_records=1, allow_stale=True)
    assert (values(found.records), found.next_offset) == ([b"1"], 3)


async def test_readers_at_the_same_position_do_not_share_each_others_records(node):
    await append(node, 0, mine(b"1"), other())
    for key, expected in ((b"mine", [b"1"]), (b"theirs", [b"other"]), (None, [b"1", b"other"])) * 2:
        assert values((await consume(node, key=key, partition=0)).records) == expected


@pytest.mark.parametrize(
    "key", [b"mine", b"", b"all", b"a.all.b", b"\xfb\xff", b"x" * KEY_BYTES_MAX], ids=len
)
async def test_a_cursor_implies_its_key_and_no_prefix_of_it_reads_more(node, key):
    await append(node, 1, *({"key": key, "value": each} for each in (b"1", b"2")), other())
    first = await consume(node, key=key, partition=1, max_records=1)
    rest = await consume(node, cursor=first.cursor)
    assert (values(rest.records), rest.key, rest.next_offset) == ([b"2"], key, 3)
    assert (await read(node, cursor=first.cursor)).json["next_offset"] == 3
    assert await reason_of(consume(node, cursor=first.cursor, key=b"theirs")) == "BAD_REQUEST"
    event_id = Cursor.parse(first.cursor).event_id
    assert re.fullmatch(r"[\w.-]+", event_id)
    for length in range(max(1, len(event_id) - 50), len(event_id)):
        assert refusal(await read(node, cursor=event_id[:length])) == (400, "BAD_REQUEST")


async def test_a_key_narrows_the_cursor_of_a_whole_topic(node):
    await append(node, 0, mine(b"old"))
    cursor = (await consume(node, all_partitions=True)).cursor
    await append(node, 1, other(), mine(b"new"))
    found = await consume(node, cursor=cursor, key=b"mine")
    assert (values(found.records), Cursor.parse(found.cursor).key) == ([b"new"], b"mine")


async def test_invalid_reads_of_a_key_are_refused(node):
    cursor = Cursor.parse((await consume(node, **MINE)).cursor).event_id
    for fields in (
        {"key": b"x" * (KEY_BYTES_MAX + 1)},
        {"key": b"mine", "exact": True, "offset": 0},
        {"reverse": True, "all_partitions": True},
        {"reverse": True, "key": b"mine", "from_start": True},
        {"reverse": True, "cursor": cursor},
        {"cursor": "kA" + cursor[cursor.index(".") :]},
        {"cursor": "k" + "A" * 684 + cursor[cursor.index(".") :]},
    ):
        assert await reason_of(consume(node, **fields)) == "BAD_REQUEST", fields
    assert await reason_of(stream(node, key=b"mine", reverse=True).read()) == "BAD_REQUEST"
    assert refusal(await read(node, key="no base64", encoding="base64")) == (400, "BAD_REQUEST")


@pytest.mark.parametrize("key", [b"a b+c&d=%/", "zoë".encode(), b"\xff\xfe", b""], ids=repr)
async def test_http_takes_any_key_in_the_encoding_of_the_request(node, key):
    await append(node, 0, {"key": "\ufffd\ufffd".encode(), "value": b"0"}, {"key": key, "value": b"1"}, b"2")
    encoded = b64encode(key).decode()
    confirmation = {"key_base64": encoded} if key == b"\xff\xfe" else {"key": key.decode()}
    for query, confirmed in (
        ({"key": key}, confirmation),
        ({"key": key, "encoding": "json"}, confirmation),
        ({"key": encoded, "encoding": "base64"}, {"key": encoded}),
    ):
        page = (await read(node, **query)).json
        assert [each["offset"] for each in page["records"]] == [1]
        assert confirmed.items() <= page.items()


async def test_a_read_responds_while_the_index_is_built_but_a_reverse_one_is_never_empty(node, monkeypatch):
    await append(node, 0, other(), mine(b"1"))
    monkeypatch.setattr(key_pager, "INDEXING_S", 0)
    monkeypatch.setattr(consume_module, "_SKIPPING_S", 0)
    with held_scans():
        page = await consume(node, **MINE)
        assert (list(page.records), page.caught_up) == ([], False)
        assert await reason_of(consume(node, reverse=True, **MINE)) == "BUSY"
    index = await node.raft_group.keys.of(node.raft_group.reader.topic("orders"))
    await until(lambda: index.parts)  # in the background
    assert values((await consume(node, cursor=page.cursor)).records) == [b"1"]


async def test_records_of_several_partitions_come_in_the_order_of_the_log_in_both_directions(node):
    written = [b"%d" % number for number in range(9)]
    for value, partition in zip(written, (2, 0, 0, 1, 2, 2, 0, 1, 0), strict=True):
        await append(node, partition, other(), mine(value))
    for reverse, size in itertools.product((False, True), (1, 4, 100)):
        pages = [await consume(node, key=b"mine", reverse=reverse, max_records=size)]
        while not pages[-1].caught_up:
            pages.append(await consume(node, cursor=pages[-1].cursor, max_records=size))
        assert [each.value for page in pages for each in page.records] == written[:: -1 if reverse else 1]
        assert len(pages) == -(-9 // size)
    dump = [page async for page in stream(node, key=b"mine", reverse=True, until_end=True, max_records=5)]
    assert [each.value for page in dump for each in page.records] == written[::-1]


async def test_pages_of_large_records_keep_their_order_and_their_size(node):
    for number in range(7):
        await append(node, 0, mine(bytes([number]) * 700_000))
    for reverse in (False, True):
        pages = [page async for page in stream(node, key=b"mine", reverse=reverse, until_end=True)]
        found = [each.value[0] for page in pages for each in page.records]
        assert found == sorted(range(7), reverse=reverse)
        assert max(page.ByteSize() for page in pages) < 4 << 20


async def test_a_reverse_read_ends_at_trimmed_records(node, admin):
    await append(node, 0, mine(b"1"), mine(b"2"), mine(b"3"))
    first = await consume(node, key=b"mine", reverse=True, max_records=1)
    await admin.trim_topic("orders", before="latest")
    rest = await consume(node, cursor=first.cursor)
    assert (values(first.records), list(rest.records), rest.caught_up) == ([b"3"], [], True)


async def test_event_ids_pass_skipped_records_and_resume_with_their_key(node):
    await append(node, 0, other(), mine(b"1"), other())
    await append(node, 1, other(), mine(b"2"), other())
    body = (await read(node, headers=EVENTS, until_end="true", key="mine")).body.decode()
    ids = re.findall(r"(?m)^id: (.*)", body)
    assert [Cursor.parse(each).offsets for each in ids[1:4]] == [[2, 0, 0], [2, 2, 0], [3, 3, 0]]
    async with Stream(node, ids[1]) as resumed:
        assert (await resumed.next())["value"] == "2"
    refused = await read(node, headers=EVENTS | {"Last-Event-ID": ids[1]}, key="theirs")
    assert refusal(refused) == (400, "BAD_REQUEST")


async def test_waiting_reads_sleep_through_other_keys_which_are_scanned_once(node):
    calls = [await following(node, key=b"%d" % number) for number in range(5)]
    with (
        patch.object(pager, "fill_with_key", wraps=pager.fill_with_key) as fill,
        patch.object(scanning, "parse_batch", wraps=scanning.parse_batch) as parse,
    ):
        for partition in range(3):
            await append(node, partition, other(), b"keyless")
        await sleeping(node, 5, [2, 2, 2])
        assert (fill.call_count, parse.call_count) == (0, 3)
        await append(node, 1, other(), {"key": b"3", "value": b"a"})
        response = await calls[3].read()
        await sleeping(node, 5, [2, 4, 2])
        assert (values(response.records), fill.call_count) == ([b"a"], 1)
    for call in calls:
        call.cancel()
    await until(lambda: not watches(node) and not node.raft_group.tails.is_awaited())


async def test_a_read_sleeps_although_it_never_catches_up(node, monkeypatch):
    original, pages = pager.fill_with_key, []

    async def overtaken(*arguments):
        pages.append(await original(*arguments))
        await append(node, 0, other())
        return pages[-1]

    await append(node, 0, other())
    monkeypatch.setattr(pager, "fill_with_key", overtaken)
    call = await following(node)
    await sleeping(node, 1, [2, 0, 0])
    assert len(pages) == 1
    call.cancel()


async def test_a_read_from_the_end_scans_no_older_record(node):
    await append(node, 0, other(), mine(b"old"))
    with patch.object(scanning, "parse_batch", wraps=scanning.parse_batch) as parse:
        call = await following(node, from_end=True)
        await append(node, 0, mine(b"new"))
        assert values((await next_records(call)).records) == [b"new"]
        await node.raft_group.keys.run_once()
    assert parse.call_count == 1
    call.cancel()


async def test_a_trim_of_skipped_records_does_not_end_a_waiting_read(node, admin):
    call = await following(node)
    await append(node, 0, other())
    await sleeping(node, 1, [1, 0, 0])
    await admin.trim_topic("orders", before="latest")
    await append(node, 0, mine(b"1"))
    assert values((await next_records(call)).records) == [b"1"]
    call.cancel()


async def test_a_partition_that_was_skipped_to_its_end_counts_as_begun(node, admin):
    await append(node, 0, other())
    cursor = (await consume(node, max_wait_ms=50, **MINE)).cursor
    await append(node, 0, mine(b"1"))
    await admin.trim_topic("orders", before="latest")
    assert await reason_of(consume(node, cursor=cursor)) == "OFFSET_OUT_OF_RANGE"


async def test_waiting_reads_report_what_they_have_skipped(node, monkeypatch):
    monkeypatch.setattr(consume_module, "_PROGRESS_S", 0.02)
    monkeypatch.setattr(events, "_HEARTBEAT_S_MIN", 0.02)
    call = await following(node)
    async with Stream(node, key="mine", max_wait_ms=20) as page:
        await append(node, 2, other())
        while Cursor.parse(page.last_id).offsets != [0, 0, 1]:
            await page.next("position")
    response = await call.read()
    assert (list(response.records), Cursor.parse(response.cursor).offsets) == ([], [0, 0, 1])
    call.cancel()


async def test_every_kind_of_waiting_read_finds_its_key_in_a_new_partition(node, admin):
    call, one = await following(node), await following(node, all_partitions=False, partition=1)
    polling = asyncio.ensure_future(consume(node, max_wait_ms=60_000, **MINE))
    async with Stream(node, key="mine") as page:
        await sleeping(node, 4)
        await admin.add_partitions("orders", 5, force=True)
        await append(node, 4, other())
        await append(node, 4, mine(b"new"))
        assert (await page.next())["value"] == "new"
    assert values((await next_records(call)).records) == values((await polling).records) == [b"new"]
    await append(node, 1, mine(b"own"))
    assert values((await next_records(one)).records) == [b"own"]
    call.cancel(), one.cancel()


async def test_a_caller_is_charged_only_for_its_records(node, admin):
    await admin.set_quota("*", consume_bytes_per_s=1)
    await append(node, 0, other(bytes(600_000)), mine(bytes(1000)), other(bytes(300_000)))
    with patch.object(ReadQuota, "owe", autospec=True, side_effect=ReadQuota.owe) as owe:
        found = await consume(node, **MINE)
    assert [call.args[1] for call in owe.call_args_list] == [found.ByteSize()]
    assert await reason_of(consume(node, cursor=found.cursor)) == "BUSY"


@pytest.mark.parametrize("how", ["cancelled", "raises"])
async def test_no_read_keeps_waiting_for_a_watch_that_has_died(node, how):
    call = await following(node)
    (watch,) = watches(node).values()
    with patch.object(watch, "_advance", side_effect=RuntimeError):
        if how == "cancelled":
            watch._task.cancel()
        await append(node, 0, other())
        await until(lambda: watch.has_ended)
        await append(node, 0, mine(b"1"))
        assert values((await next_records(call)).records) == [b"1"]
    assert watch._task.cancelled() or isinstance(watch._task.exception(), RuntimeError)
    call.cancel()


async def test_a_deleted_topic_ends_a_waiting_read(node, admin):
    call = await following(node)
    await admin.delete_topic("orders")
    assert await reason_of(call.read()) == "UNKNOWN_TOPIC"


@contextmanager
def held_scans():
    """Keep the index from scanning."""
    original, may_scan = scanning.Scanner.scan, asyncio.Event()

    async def held(*arguments):
        await may_scan.wait()
        return await original(*arguments)

    with patch.object(scanning.Scanner, "scan", held):
        yield
    may_scan.set()


async def test_records_that_were_trimmed_before_the_scan_are_an_error(node, admin):
    call = await following(node)
    with held_scans():
        await append(node, 0, mine(b"1"))
        await admin.trim_topic("orders", before="latest")
    assert await reason_of(next_records(call)) == "OFFSET_OUT_OF_RANGE"


async def test_a_watch_scans_a_backlog_in_steps_up_to_the_end(node, monkeypatch):
    monkeypatch.setattr(scanning, "DEFAULT_BYTES", 1)
    call = await following(node)
    with held_scans():
        for record in (other(), other(), other(), mine(b"1")):
            await append(node, 0, record)
    assert values((await call.read()).records) == [b"1"]
    call.cancel()


async def test_a_small_scan_does_not_wait_for_large_ones(node, monkeypatch):
    monkeypatch.setattr(node.raft_group.keys._shared.scanner, "_large", turn := asyncio.Semaphore(0))
    await append(node, 0, mine(bytes(100_000)))
    await append(node, 1, mine(b"1"))
    large = asyncio.ensure_future(consume(node, key=b"mine", partition=0))
    await until(lambda: turn._waiters)
    assert values((await consume(node, key=b"mine", partition=1)).records) == [b"1"]
    turn.release()
    assert values((await large).records) == [bytes(100_000)]


async def test_a_wait_that_ends_while_the_watch_lags_skips_nothing_unscanned(node):
    polling = asyncio.ensure_future(consume(node, max_wait_ms=60_000, **MINE))
    await sleeping(node)
    await append(node, 0, other())
    await sleeping(node, 1, [1, 0, 0])
    with held_scans():
        await append(node, 1, mine(b"1"))
        (watch,), (follower,) = watches(node).values(), followers(node)
        watch.wake(follower, has_news=False)
        assert list(follower.offsets.values()) == [1, 0, 0]
    assert values((await polling).records) == [b"1"]


@pytest.mark.parametrize("offset", [0, 1])
async def test_an_offset_with_a_key_names_a_partition_or_all_of_them(node, offset):
    """A response for all partitions has no `next_offset`, so a reader by offset would repeat one page."""
    await append(node, 0, mine(b"0"), mine(b"1"))
    assert await reason_of(consume(node, offset=offset)) == "BAD_REQUEST"
    assert (await consume(node, offset=offset, partition=0)).next_offset == 2
    assert (await consume(node, offset=0, all_partitions=True)).caught_up
