"""Reads of a whole topic with a cursor, over gRPC and HTTP."""

import asyncio
import json
import re
from collections import Counter
from http.client import IncompleteRead

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.topics import MAX_PARTITIONS_PER_TOPIC
from quorumlog.node.service.records.cursor import Cursor
from quorumlog.node.service.records.pager import Pager
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, Record
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.local_node import TIMEOUT_S, error_info
from tests.support.node.http_api import ENABLED, EVENTS, Stream, read, refusal
from tests.support.records import values, write
from tests.support.waiting import until


@pytest.fixture
async def node(start_node):
    node = await start_node(**ENABLED)
    await node.create("orders", 3)
    return node


@pytest.fixture
async def follower(node, start_node):
    follower = await start_node("n2", leads=False, **ENABLED)
    follower.follow(node)
    return follower


@pytest.fixture
async def admin(node):
    async with AsyncClient(node.address) as client:
        yield client


async def append(node, partition, *records):
    await RecordsStub(node.channel).Produce(write("orders", *records, partition=partition))


async def consume(node, **fields):
    request = ConsumeRecordsRequest(topic="orders", **fields)
    return await RecordsStub(node.channel).Consume(request, timeout=TIMEOUT_S)


def stream(node, **fields):
    request = ConsumeRecordsRequest(topic="orders", **fields)
    return RecordsStub(node.channel).ConsumeStream(request, timeout=TIMEOUT_S)


async def error_of(call):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return error_info(raised.value)


async def released_id(node, position):
    return (
        f"{node.raft_group.machine.birth_id.hex()}.{(await consume(node, partition=0)).topic_id}.{position}"
    )


async def test_one_call_reads_all_partitions_and_its_cursor_continues_on_any_node(node, follower):
    for partition, value in enumerate((b"a", b"b", b"c")):
        await append(node, partition, value)
    first = await consume(node, all_partitions=True, max_records=2)
    assert (values(first.records), first.caught_up) == ([b"a", b"b"], False)
    await append(node, 0, b"d")
    rest = (await read(follower, cursor=first.cursor)).json
    assert ([each["value"] for each in rest["records"]], rest["caught_up"]) == (["c", "d"], True)
    assert "next_offset" not in rest
    last = await consume(node, cursor=rest["cursor"], from_start=True)
    assert (values(last.records), last.cursor, last.caught_up) == ([], rest["cursor"], True)
    for start, count in (({"from_end": True}, 0), ({"from_time_ms": 0}, 4), ({"from_time_ms": 2**62}, 0)):
        assert len((await consume(node, all_partitions=True, **start)).records) == count


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"from_end": True},
        {"cursor": ""},
        {"offset": 0},
        {"offset": 0, "exact": True},
        {"offset": 0, "max_records": 1, "allow_stale": True},  # the fast path
        {"offset": 1, "key": b"ada"},
    ],
    ids=str,
)
async def test_a_grpc_read_never_guesses_its_partition(node, fields):
    await fill(node)
    assert (await error_of(consume(node, **fields))).reason == "BAD_REQUEST"
    assert (await error_of(stream(node, **fields).read())).reason == "BAD_REQUEST"
    assert (await consume(node, partition=0, **fields)).partition_count == 3


@pytest.mark.parametrize("query", [{}, {"from_start": "true"}, {"cursor": ""}, {"from_time_ms": 1}], ids=str)
async def test_an_http_read_without_a_partition_covers_the_topic(node, query):
    await fill(node)
    page = (await read(node, **query)).json
    assert (len(page["records"]), page["caught_up"], "next_offset" in page) == (9, True, False)


@pytest.mark.parametrize("offset", [0, 1])
async def test_an_http_read_at_an_offset_needs_a_partition(node, offset):
    await fill(node)
    assert refusal(await read(node, offset=offset)) == (400, "BAD_REQUEST")
    assert (await read(node, offset=offset, partition=0)).json["next_offset"] == 3


async def test_a_key_implies_all_partitions(node):
    await append(node, 2, Record(key=b"ada", value=b"found"))
    assert values((await consume(node, key=b"ada")).records) == [b"found"]
    assert values((await stream(node, key=b"ada").read()).records) == [b"found"]
    assert [each["value"] for each in (await read(node, key="ada")).json["records"]] == ["found"]
    assert not (await consume(node, key=b"ada", partition=0)).records


async def test_a_read_of_the_only_partition_misses_no_later_one(node, admin):
    await admin.delete_topic("orders")
    await node.create("orders", 1)
    await append(node, 0, b"first")
    page, following = (await read(node)).json, stream(node)
    cursor = (await consume(node, cursor="")).cursor
    assert (page["next_offset"], (await following.read()).next_offset) == (1, 1)
    await admin.add_partitions("orders", 2)
    await append(node, 1, b"elsewhere")
    for each in (cursor, page["cursor"]):
        assert values((await consume(node, cursor=each)).records) == [b"elsewhere"]
    await append(node, 0, b"second")
    assert (await error_of(following.read())).reason == "BAD_REQUEST"


async def test_a_read_of_one_partition_has_a_cursor_only_if_it_asks(node):
    await append(node, 1, b"a", b"b")
    plain = await consume(node, partition=0)
    assert (values(plain.records), plain.cursor, plain.caught_up) == ([], "", False)
    assert "cursor" not in (await read(node, partition=0)).json
    first = (await read(node, partition=1, cursor="", max_records=1)).json
    assert (first["next_offset"], first["caught_up"]) == (1, False)
    second = await consume(
        node, partition=1, cursor=first["cursor"], offset=0, max_records=1, allow_stale=True
    )
    assert (values(second.records), second.next_offset, second.caught_up) == ([b"b"], 2, True)
    dump = await read(node, cursor=first["cursor"], until_end="true")
    assert json.loads(dump.body)["cursor"] == second.cursor


async def test_a_cursor_that_is_cut_short_or_edited_is_refused(node):
    await append(node, 2, *[b"a"] * 25)
    cursor = (await consume(node, all_partitions=True)).cursor
    for changed in (*(cursor[:length] for length in range(1, len(cursor))), cursor.replace("-25", "-15")):
        assert (await error_of(consume(node, cursor=changed))).reason == "BAD_REQUEST"


async def test_released_event_ids_are_cursors_and_events_keep_that_form(node):
    await append(node, 1, b"a", b"b")
    for position in ("all.0-1-0", "all.0-1", "1.1"):
        assert values((await consume(node, cursor=await released_id(node, position))).records) == [b"b"]
    async with Stream(node, await released_id(node, "all.0-1")) as events:
        assert (await events.next())["value"] == "b"
    assert events.last_id == await released_id(node, "all.0-2-0")


@pytest.mark.parametrize("max_records", [1, 3])
async def test_no_partition_starves_across_calls_and_nodes(node, follower, max_records):
    for partition in range(3):
        await append(node, partition, *[b"x"] * 50)
    cursor, served = "", Counter()
    for each in (node, follower) * 3:
        page = await consume(each, all_partitions=True, cursor=cursor, max_records=max_records)
        cursor = page.cursor
        served.update(record.partition for record in page.records)
    assert served == dict.fromkeys(range(3), 2 * max_records)


async def test_a_record_that_does_not_fit_a_page_begins_the_next(node):
    for partition in range(3):
        await append(node, partition, bytes(900_000))
    pages = [page async for page in stream(node, all_partitions=True, until_end=True)]
    assert [[each.partition for each in page.records] for page in pages] == [[0, 1], [2]]


async def test_a_waiting_read_notices_a_new_partition(node, admin):
    following = stream(node, all_partitions=True)
    cursor = (await following.read()).cursor
    polling = asyncio.ensure_future(consume(node, cursor=cursor, max_wait_ms=60_000))
    await admin.add_partitions("orders", 5)
    await append(node, 4, b"new")
    for page in (await following.read(), await polling, await consume(node, cursor=cursor, from_end=True)):
        assert (values(page.records), page.partition_count, page.caught_up) == ([b"new"], 5, True)
    following.cancel()


@pytest.mark.parametrize("lacks", ["record", "partition", "topic"])
async def test_a_lagging_node_catches_up_with_a_cursor(node, follower, admin, lacks):
    follower.engine.hold()
    if lacks == "partition":
        await admin.add_partitions("orders", 4)
    if lacks == "topic":
        await admin.delete_topic("orders")
        await node.create("orders", 3)
    await append(node, 1, b"a")
    cursor = (await consume(node, all_partitions=True)).cursor
    asked = follower.engine.reads_asked
    reading = asyncio.ensure_future(consume(follower, cursor=cursor, allow_stale=True, require_current=False))
    await until(lambda: reading.done() or follower.engine.reads_asked > asked)
    follower.engine.release()
    assert (await reading).cursor == cursor


async def test_a_finite_stream_leaves_later_records_to_its_cursor(node, admin):
    await append(node, 0, bytes(1000))
    await append(node, 1, b"old")
    await admin.set_quota("*", consume_bytes_per_s=1)  # it holds the stream after its first response
    dump = stream(node, all_partitions=True, until_end=True, max_records=1)
    assert not (await dump.read()).caught_up
    await admin.add_partitions("orders", 4)
    for partition in (1, 3):
        await append(node, partition, b"new")
    await admin.set_quota("*")
    last = await dump.read()
    assert (values(last.records), last.caught_up, await dump.read()) == ([b"old"], True, grpc.aio.EOF)
    assert values((await consume(node, cursor=last.cursor)).records) == [b"new"] * 2


async def test_a_trim_cuts_a_dump_short_and_refuses_its_cursor(node, admin, caplog):
    await append(node, 2, b"a" * 1000, b"b")
    await admin.set_quota("*", consume_bytes_per_s=1)
    dump = asyncio.ensure_future(read(node, until_end="true", max_records=1))
    await until(lambda: node.admission.throttle._waiters)
    await admin.trim_topic("orders", before=2, partition=2)
    await admin.set_quota("*")
    with pytest.raises(IncompleteRead) as cut:
        await dump
    page, error = map(json.loads, cut.value.partial.splitlines())
    assert (page["caught_up"], error["reason"]) == (False, "OFFSET_OUT_OF_RANGE")
    assert (error["metadata"]["partition"], error["metadata"]["earliest"]) == ("2", "2")
    assert refusal(await read(node, until_end="true", cursor=page["cursor"])) == (416, "OFFSET_OUT_OF_RANGE")
    assert not [each for each in caplog.records if each.levelname == "ERROR"]


async def fill(node):
    for partition in range(3):
        await append(node, partition, *(b"%d%d" % (partition, offset) for offset in range(3)))


@pytest.mark.parametrize("start", [{}, {"from_start": True}, {"from_time_ms": 1}], ids=str)
@pytest.mark.parametrize("before", [2, 3], ids=["some", "all"])
async def test_a_partition_that_is_not_begun_starts_at_its_oldest_record(
    node, follower, admin, start, before
):
    await fill(node)
    first = await consume(node, all_partitions=True, max_records=1, **start)
    await admin.trim_topic("orders", before=before, partition=1)
    rest = await consume(follower, cursor=first.cursor)
    assert values(first.records) == [b"00"]
    assert sorted(values(rest.records)) == [b"01", b"02", *[b"12"][before - 2 :], b"20", b"21", b"22"]
    assert (rest.caught_up, Cursor.parse(rest.cursor).unbegun) == (True, frozenset())


async def test_a_trim_while_the_first_page_loads_fails_no_read(node, admin, monkeypatch):
    await fill(node)
    original = Pager.unpack

    async def trim_first(pager, read, *arguments):
        monkeypatch.setattr(Pager, "unpack", original)
        await admin.trim_topic("orders", before="+2")
        await read.select(0, 1)  # as when a file has been deleted

    monkeypatch.setattr(Pager, "unpack", trim_first)
    assert values((await consume(node, all_partitions=True)).records) == [b"02", b"12", b"22"]


async def test_event_ids_mark_the_partitions_without_an_event_so_far(node, admin):
    await fill(node)
    body = (await read(node, headers=EVENTS, until_end="true")).body.decode()
    ids = re.findall(r"(?m)^id: (.*)", body)
    positions = [each.rpartition(".")[2] for each in ids]
    assert positions[:6] == ["00-00-00", "1-00-00", "2-00-00", "3-00-00", "3-1-00", "3-2-00"]
    await admin.trim_topic("orders", before=2, partition=1)
    assert values((await consume(node, cursor=ids[3])).records)[0] == b"12"
    assert (await error_of(consume(node, cursor=ids[4]))).reason == "OFFSET_OUT_OF_RANGE"


@pytest.mark.parametrize("why", ["was empty", "from_end", "offset", "released cursor", "added later"])
async def test_a_trim_remains_an_error_where_the_reader_expects_every_record(node, admin, why):
    partition = 3 if why == "added later" else 1
    if why in ("from_end", "offset", "released cursor"):
        await fill(node)
    start = {"from_end": {"from_end": True}, "offset": {"offset": 0}}.get(why, {})
    cursor = (await consume(node, all_partitions=True, max_records=1, **start)).cursor
    if why == "released cursor":
        cursor = await released_id(node, "all.0-0-0")
    await admin.add_partitions("orders", 4)
    await append(node, partition, b"unread")
    await admin.trim_topic("orders", before="latest", partition=partition)
    info = await error_of(consume(node, cursor=cursor))
    assert (info.reason, info.metadata["partition"]) == ("OFFSET_OUT_OF_RANGE", str(partition))


@pytest.mark.slow
async def test_http_reads_the_widest_topic(node, admin):
    await admin.add_partitions("orders", MAX_PARTITIONS_PER_TOPIC)
    keyed = [{"key": b"%d" % number} for number in range(2000)]
    await append(node, None, *keyed)
    pages = [json.loads(line) for line in (await read(node, until_end="true")).body.splitlines()]
    assert sorted(int(each["key"]) for page in pages for each in page["records"]) == list(range(2000))
    assert [page["caught_up"] for page in pages] == [False] * (len(pages) - 1) + [True]
    assert (await read(node, cursor=pages[-1]["cursor"])).json["records"] == []
    longest = await released_id(node, "all." + "-".join(["9" * 14] * MAX_PARTITIONS_PER_TOPIC))
    assert refusal(await read(node, cursor=longest)) == (416, "OFFSET_OUT_OF_RANGE")  # so it was understood


async def test_a_cursor_is_refused_where_it_does_not_belong(node, admin):
    whole, one = await released_id(node, "all.0-0-0"), await released_id(node, "1.0")
    malformed = [
        "7",
        "é",
        f"{whole}.3",
        f"{one}-0",
        f"{one}.0",
        whole + "-0" * 998,
        whole + "0" * 19,
        "0" * 2**20,
    ]
    for fields in (
        *({"cursor": each} for each in malformed),
        {"cursor": whole, "partition": 0},
        {"cursor": whole, "partition": 1},
        {"cursor": one, "partition": 0},
        {"cursor": one, "partition": 2},
        {"cursor": one, "all_partitions": True},
        {"cursor": one, "exact": True, "offset": 0},
        {"all_partitions": True, "partition": 1},
        {"all_partitions": True, "offset": 1},
        {"until_end": True},
    ):
        assert (await error_of(consume(node, **fields))).reason == "BAD_REQUEST", fields
    for query in ({"cursor": whole}, {"cursor": one}, {"all_partitions": "true"}):
        assert refusal(await read(node, partition=0, **query)) == (400, "BAD_REQUEST")
    assert refusal(await read(node, cursor=f"{whole}-0")) == (404, "UNKNOWN_PARTITION")
    assert refusal(await read(node, cursor="1" * 32 + whole[32:])) == (409, "WRONG_CLUSTER")
    await admin.delete_topic("orders")
    await node.create("orders", 3)
    assert refusal(await read(node, cursor=whole)) == (404, "TOPIC_REPLACED")


async def test_a_partition_that_was_read_to_its_end_passes_its_turn_on(node):
    for partition in range(2):
        await append(node, partition, b"first")
    cursor = (await consume(node, all_partitions=True, max_records=2)).cursor
    for partition in range(3):
        await append(node, partition, b"second")
    (record,) = (await consume(node, cursor=cursor, max_records=1)).records
    assert record.partition == 2


async def test_a_node_without_its_state_does_not_refuse_a_cursor_for_good(node):
    cursor = Cursor(b"another cluster", 1, None, [0, 0, 0], 0)
    node.engine.lacks_snapshot = True
    with pytest.raises(Refusal) as raised:
        cursor.check_cluster(node.engine)
    assert raised.value.refused.reason is Reason.NOT_CONFIRMED
