"""Searching records over HTTP: the same records as a consumer gets, in both directions, in bounded steps."""

from __future__ import annotations

import asyncio
import base64
import time
from collections.abc import AsyncIterator

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.base import yield_budget
from quorumlog.node.cleaner import cleaner, planner
from quorumlog.node.http.search import scan
from quorumlog.node.http.search import views as record_views
from quorumlog.node.http.search.record_filter import JSON_BYTES_MAX, RecordFilter
from quorumlog.proto import batch_pb2, service_pb2
from quorumlog.proto.batch import Record, encode_batch
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.compaction import read, send
from tests.support.node.fixtures import StartNode
from tests.support.node.http import search, step
from tests.support.waiting import until


@pytest.fixture
async def node(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> LocalNode:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)
    monkeypatch.setattr(scan, "SCAN_S", 60.0)
    return await start_node(http__listen="127.0.0.1:0", log__segment_entries="7")


@pytest.fixture
async def client(node: LocalNode) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.address) as client:
        yield client


async def offsets(node: LocalNode, **asked: object) -> list[int]:
    return [record["offset"] for record in await search(node, **asked)]


@pytest.mark.sample(2)
@pytest.mark.parametrize("cleanup", ["delete", "compact"])
async def test_a_search_finds_what_a_consumer_reads(
    node: LocalNode, client: AsyncClient, cleanup: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.create_topic("users", 2)
    sent = await send(client, 200, 12, seed=1)
    if cleanup == "compact":
        request = service_pb2.ConfigureTopicRequest(name="users", settings={"cleanup": "CLEANUP_COMPACT"})
        await node.topics.ConfigureTopic(request)  # only now, so that one pass sees all records
        await until(lambda: bool(node.engine.log.archive.topics))
    else:
        await client.trim_topic("users", 13, partition=1)
    node.node._parts.services.leader_tasks.stop()
    await client.redact("users", 0, len(sent[0]) - 1)
    expected = [list(await read(client, partition)) for partition in range(2)]
    assert all(0 < len(kept) < len(each) for kept, each in zip(expected, sent, strict=True))
    for window, limit in ((1, 100), (300, 7), (65536, 23)):
        monkeypatch.setattr(scan, "WINDOW_BYTES", window)
        for order, direction in (("oldest", 1), ("newest", -1)):
            found = (await search(node, order=order, limit=limit))[::direction]
            assert [[each["offset"] for each in found if each["partition"] == n] for n in (0, 1)] == expected
            for key in {each["key"]["text"] for each in found[:3] + found[-3:] if each["key"]}:
                of_key = (await search(node, order=order, limit=limit, key=key))[::direction]
                assert of_key == [each for each in found if each["key"] and each["key"]["text"] == key]
    assert (await step(node, f"/0/{len(sent[0]) - 1}")).status == 404, "redacted"


async def test_a_search_starts_at_an_offset_or_a_time(node: LocalNode) -> None:
    await node.create("users", 2)
    assert await search(node) == []
    for partition in (0, 1, 0, 1, 0):
        await node.produce(batch_of("users", [b"a", b"b"], partition=partition))
        later_s = time.time() + 0.002
        await until(lambda: time.time() > later_s)  # noqa: B023 - each batch has its own millisecond
    found = await search(node)
    assert [each["partition"] for each in found[::2]] == [0, 1, 0, 1, 0]
    assert await offsets(node, partition=0, offset=2) == [2, 1, 0]
    assert await offsets(node, partition=0, offset=3, order="oldest") == [3, 4, 5]
    assert await offsets(node, offset=10**17, order="oldest") == []
    assert await search(node, time_ms=found[4]["append_time_ms"]) == found[4:]
    assert await search(node, time_ms=found[4]["append_time_ms"], order="oldest") == found[5::-1]


async def test_a_step_ends_when_its_time_is_up(node: LocalNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scan, "SCAN_S", 0.0)
    await node.create("users")
    await node.produce(batch_of("users", [b"needle", b"hay", b"hay"]))
    first = (await step(node, value="needle")).json
    assert (first["records"], first["scanned"], first["left"]) == ([], 1, 2)
    assert await offsets(node, value="needle") == [0]


async def test_a_search_finds_text_that_json_has_escaped(node: LocalNode) -> None:
    await node.create("users")
    values = ['"Köln/😀"', r'"K\u00f6ln/\ud83d\ude00"', r'"K\u00F6ln\/\uD83D\uDE00"', r'"K\u00e4ln/😀"']
    await node.produce(batch_of("users", [each.encode() for each in values]))
    assert sorted(await offsets(node, value="Köln/😀")) == [0, 1, 2]


async def test_the_loop_runs_within_a_batch(node: LocalNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yield_budget, "SLICE_US", 0)
    await node.create("users")
    await node.produce(batch_of("users", [b"hay"] * 5))
    group = node.raft_group
    under_way = scan.Scan(group.conversions.reads, RecordFilter({}), 100, lambda *_: {})
    walks = [scan.PartitionCursor(group, group.reader.place("users", 0), 0, backwards=False)]
    task, seen = asyncio.ensure_future(under_way.run(walks)), set()
    while not task.done():
        seen.add(under_way.scanned)
        await asyncio.sleep(0)
    assert seen == set(range(6))


async def test_a_cursor_survives_retention_but_not_its_topic(node: LocalNode, client: AsyncClient) -> None:
    await node.create("users")
    await node.produce(batch_of("users", [b"v"] * 6))
    cursor = (await step(node, order="oldest", limit=1)).json["cursor"]
    await client.trim_topic("users", 4, partition=0)
    assert await offsets(node, order="oldest", cursor=cursor) == [4, 5]
    await client.delete_topic("users")
    await node.create("users")
    assert (await step(node, cursor=cursor)).status == 400


async def test_large_and_undecodable_batches_do_not_end_a_search(node: LocalNode) -> None:
    await node.create("users")
    large = b'{"a": "%s"}' % (b"x" * JSON_BYTES_MAX)
    header, body = encode_batch([Record(large), Record(b'{"a": 1}')], batch_pb2.CODEC_ZSTD)
    await node.produce(service_pb2.TopicBatch(topic="users", header=header, body=body))
    lying = batch_of("users")
    lying.header.codec = batch_pb2.CODEC_ZSTD
    lying.is_well_formed = True
    await node.produce(lying)
    found = (await step(node, json="a")).json
    assert (len(found["records"]), found["too_large"], found["unreadable"]) == (1, 1, 1)
    assert base64.b64decode((await step(node, "/0/0")).json["value"]["base64"]) == large


async def test_bad_and_surplus_searches_are_refused(node: LocalNode, monkeypatch: pytest.MonkeyPatch) -> None:
    await node.create("users", record_views.PARTITIONS_MAX + 1)
    assert "select one" in (await step(node)).text
    bad = {"offset": -1, "time_ms": 2**64, "order": "up", "cursor": "", "json": "a >", "key": "k" * 501}
    for name, value in bad.items():
        answer = await step(node, partition=0, **{name: value})
        assert (answer.status, answer.json["message"].partition(":")[0]) == (400, name)
    monkeypatch.setattr(record_views, "SCANS_MAX", 0)
    assert (await step(node, partition=0)).status == 503


@pytest.mark.parametrize(
    ("name", "hit", "miss"),
    [
        ("key", "user-7", "user-"),
        ("key", "user-*", "ser*"),
        ("value", "this", "This"),
        ("header", "source", "sour"),
        ("header", "source=a=b", "source="),
        ("json", "id = 9007199254740993", "id = 9007199254740992"),
        ("json", "n>=1.0", "n > 1"),
        ("json", "n != 2", "missing != 2"),
        ("json", "paid = true", "paid = 1"),
        ("json", "n < 2", 'n < "2"'),
        ("json", "$.items[0].sku = A-1", "items.1.sku"),
        ("json", "items.0.sku ~ 1", "n ~ 1"),
        ("json", 'note = "this and that" and n = 1', "n = 1 and paid = false"),
    ],
)
def test_filters(name: str, hit: str, miss: str) -> None:
    value = b'{"id":9007199254740993, "n":1, "paid":true, "items":[{"sku":"A-1"}], "note":"this and that"}'
    record = Record(value, b"user-7", (("source", b"a=b"),))
    assert RecordFilter({name: hit}).matches(record)
    assert not RecordFilter({name: miss}).matches(record)
    for odd in (None, b"", b"\xff", b"[" * 20_000, b"9" * 10_000):
        assert not RecordFilter({name: hit}).matches(Record(odd))


async def test_a_search_counts_against_quotas_though_nothing_matches(node, client):
    await client.create_topic("users", 1)
    await node.produce(batch_of("users", [bytes(100_000)]))
    await client.set_quota("http", consume_bytes_per_s=1_000)
    assert (await step(node, value="none")).status == 200
    refused = await step(node, value="none")
    assert refused.status != 200
    assert "exceeded its quota" in refused.text


async def test_a_search_for_a_key_reads_only_its_batches(node, client):
    await client.create_topic("users", 2)
    for partition in (1, 0, 1):
        await client.append("users", b"small", key=b"ada", partition=partition)
        await client.append("users", bytes(100_000), key=b"adam", partition=partition)
    await client.set_quota("http", consume_bytes_per_s=20_000)
    for _ in range(3):
        assert [(each["partition"], each["offset"]) for each in await search(node, key="ada")] == [
            (1, 2),
            (0, 0),
            (1, 0),
        ]
    assert await offsets(node, key="ada", partition=1, offset=1, order="oldest") == [2]
    assert await offsets(node, key="ada", partition=1, offset=1) == [0]
    assert await search(node, key="ada", value="other") == await search(node, key="nobody") == []
    assert len(await search(node, key="ada*")) == 6
