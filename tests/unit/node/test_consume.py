"""Fetch, FetchStream and ListOffsets: results, waits, refusals and bounds."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import grpc
import pytest

from quorumlog.node.reading import reader as reading_module
from quorumlog.node.reading.tails import Tails
from quorumlog.node.requests import response_budget as outbound_module
from quorumlog.proto import service_pb2
from quorumlog.proto.token import NO_TOKEN, Token
from quorumlog.storage.disk.files import OsFile
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, error_info
from tests.support.node.fetch_stream import PartitionFailed, PartitionStream
from tests.support.node.fixtures import StartNode
from tests.support.node.requests import values_in
from tests.support.tokens import raft_index_of
from tests.support.waiting import until

Pair = tuple[LocalNode, LocalNode]
LINEARIZABLE = service_pb2.CONSISTENCY_LINEARIZABLE


async def fill(node: LocalNode, count: int, size: int = 10, topic: str = "orders") -> list[bytes]:
    """Append batches of one record each."""
    values = [b"%d" % number + b"." * size for number in range(count)]
    for value in values:
        await node.produce(batch_of(topic, [value]))
    return values


def waiting(tails: Tails) -> int:
    """How many wait at the ends of partitions."""
    return len(tails._notified) + sum(len(signal._waiters) for signal in tails._signals.values())


def counted_reads(node: LocalNode, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets the size of each read from the node's files."""
    served: list[int] = []
    read_body = node.engine.log.read_body

    def counted(base: int, position: int, size: int) -> bytes:
        served.append(size)
        return read_body(base, position, size)

    monkeypatch.setattr(node.engine.log, "read_body", counted)
    return served


def consume(node: LocalNode, **fields: Any) -> PartitionStream:
    return PartitionStream(node.log, "orders", **fields)


async def test_fetch_returns_whole_batches_with_all_their_fields(node: LocalNode) -> None:
    await node.create("orders")
    sent = batch_of("orders", [b"a", b"b", b"c"])
    result = await node.produce(sent)
    response = await node.fetch("orders", 1)
    (batch,) = response.batches
    assert (batch.base_offset, batch.append_time_ms) == (0, result.append_time_ms)
    assert (batch.header, batch.body) == (sent.header, sent.body)
    assert (response.start_offset, response.high_watermark) == (0, 3)
    assert raft_index_of(response.token) == raft_index_of(result.token)


async def test_fetch_keeps_to_max_bytes_but_gives_one_batch(node: LocalNode) -> None:
    await node.create("orders")
    values = await fill(node, 10, size=1_000)
    assert values_in(await node.fetch("orders", 0, max_bytes=3_500)) == values[:3]
    assert values_in(await node.fetch("orders", 4, max_bytes=1)) == values[4:5]
    assert values_in(await node.fetch("orders", 0)) == values


async def test_fetch_reads_over_other_partitions_and_segments(start_node: StartNode) -> None:
    node = await start_node(log__segment_entries="4")
    await node.create("orders", 2)
    expected = []
    for number in range(20):
        value = b"%d" % number * 300
        await node.produce(batch_of("orders", [value], partition=number % 2))
        expected.append(value)
    response = await node.fetch("orders", 0)
    assert values_in(response) == expected[::2]
    assert values_in(await node.fetch("orders", 3, partition=1)) == expected[7::2]
    assert len(node.engine.log.segments) > 4


@pytest.mark.parametrize("is_cached", [True, False])
async def test_only_a_read_that_would_wait_for_the_disk_takes_a_thread(start_node, monkeypatch, is_cached):
    node = await start_node(log__segment_entries="4")
    await node.create("orders")
    values = await fill(node, 10)
    await node.fetch("orders", 0, max_bytes=1)  # opens the files
    monkeypatch.setattr(OsFile, "pread_cached", OsFile.pread if is_cached else lambda *_: None)
    executor, submitted = node.raft_group.executor, []
    submit = executor.submit
    monkeypatch.setattr(executor, "submit", lambda *work: submitted.append(work) or submit(*work))
    assert values_in(await node.fetch("orders", 0, max_bytes=1)) == values[:1]
    assert len(submitted) == (0 if is_cached else 2)  # for the row, and for the body


async def test_many_small_batches_take_several_messages(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading_module, "MAX_BATCHES", 5)
    await node.create("orders")
    values = await fill(node, 12)
    assert values_in(await node.fetch("orders", 0)) == values[:5]
    messages = [values_in(message) async for message in consume(node, end=12)]
    assert [len(message) for message in messages] == [5, 5, 2]
    assert [value for message in messages for value in message] == values


async def test_the_tail_is_no_error_and_is_waited_for(node: LocalNode) -> None:
    await node.create("orders")
    await fill(node, 2)
    assert values_in(await node.fetch("orders", 2)) == []
    waiting = asyncio.ensure_future(node.fetch("orders", 2, max_wait_ms=20_000))
    await node.topics.ListTopics(service_pb2.ListTopicsRequest())
    await node.produce(batch_of("orders", [b"new"]))
    assert values_in(await waiting) == [b"new"]


async def test_a_wait_at_the_tail_ends_when_its_time_is_up(node: LocalNode) -> None:
    await node.create("orders")
    response = await node.fetch("orders", 0, max_wait_ms=20)
    assert (list(response.batches), response.high_watermark) == ([], 0)


@pytest.mark.parametrize("offset", [4, 2**63, 2**64 - 1])
async def test_an_offset_beyond_the_tail_is_refused_with_the_range(node: LocalNode, offset: int) -> None:
    await node.create("orders")
    await fill(node, 3)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.fetch("orders", offset)
    assert caught.value.code() is grpc.StatusCode.OUT_OF_RANGE
    with pytest.raises(PartitionFailed) as failed:
        await consume(node, offset=offset).read()
    for info in (error_info(caught.value), failed.value):
        assert info.reason == "OFFSET_OUT_OF_RANGE"
        assert dict(info.metadata) == {
            "earliest": "0",
            "latest": "3",
            "partition": "0",
            "token": info.metadata["token"],
        }


@pytest.mark.parametrize(
    ("topic", "partition", "code", "reason"),
    [
        ("nowhere", 0, grpc.StatusCode.NOT_FOUND, "UNKNOWN_TOPIC"),
        ("orders", 7, grpc.StatusCode.NOT_FOUND, "UNKNOWN_PARTITION"),
        ("../../etc/passwd", 0, grpc.StatusCode.INVALID_ARGUMENT, "BAD_NAME"),
        ("a\0b", 0, grpc.StatusCode.INVALID_ARGUMENT, "BAD_NAME"),
        ("", 0, grpc.StatusCode.INVALID_ARGUMENT, "BAD_NAME"),
    ],
)
async def test_a_place_that_does_not_exist_is_refused(
    node: LocalNode, topic: str, partition: int, code: grpc.StatusCode, reason: str
) -> None:
    await node.create("orders")
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.fetch(topic, 0, partition=partition)
    assert (caught.value.code(), error_info(caught.value).reason) == (code, reason)


async def test_bytes_that_are_no_request_are_refused(node: LocalNode) -> None:
    for method in ("Fetch", "ListOffsets", "OpenProducer"):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.channel.unary_unary(f"/quorumlog.v1.Log/{method}")(b"\xff", timeout=TIMEOUT_S)
        assert error_info(caught.value).reason == "BAD_REQUEST"
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.channel.stream_stream("/quorumlog.v1.Log/FetchStream")([b"\xff"], timeout=TIMEOUT_S).read()
    assert error_info(caught.value).reason == "BAD_REQUEST"


async def test_a_stream_gives_the_stored_records_and_then_new_ones(node: LocalNode) -> None:
    await node.create("orders")
    values = await fill(node, 3)
    stream = consume(node, offset=1)
    assert values_in(await stream.read()) == values[1:]
    for number in range(3):
        value = b"new %d" % number
        await node.produce(batch_of("orders", [value]))
        assert values_in(await stream.read()) == [value]
    stream.cancel()


async def test_a_stream_begins_with_a_small_message(node: LocalNode) -> None:
    """Who seeks, and takes one record, does not wait for a MiB."""
    await node.create("orders")
    values = await fill(node, 30, size=30_000)
    stream = consume(node, end=30)
    messages = [values_in(response) async for response in stream]
    assert [len(some) for some in messages] == [2, 4, 8, 16]
    assert [value for some in messages for value in some] == values


async def test_a_stream_stops_at_the_end_of_its_partition(node: LocalNode) -> None:
    await node.create("orders")
    values = await fill(node, 5)
    stream = consume(node, end=5)
    assert values_in(await stream.read()) == values
    assert await stream.read() is None
    assert await consume(node, end=5, offset=5).read() is None


async def test_a_waiting_consumer_learns_that_its_topic_was_deleted(node: LocalNode) -> None:
    await node.create("orders")
    await fill(node, 1)
    stream = consume(node)
    await stream.read()
    await node.topics.DeleteTopic(service_pb2.DeleteTopicRequest(name="orders"), timeout=TIMEOUT_S)
    with pytest.raises(PartitionFailed, match="UNKNOWN_TOPIC"):
        await stream.read()


async def test_a_consumer_that_goes_away_leaves_nothing_behind(node: LocalNode) -> None:
    await node.create("orders")
    await fill(node, 1)
    before = len(asyncio.all_tasks())
    streams = [consume(node, offset=1) for _ in range(10)]
    await until(lambda: len(asyncio.all_tasks()) > before, pause_s=0)
    await node.topics.ListTopics(service_pb2.ListTopicsRequest())
    for stream in streams:
        stream.cancel()
    await until(lambda: len(asyncio.all_tasks()) <= before, pause_s=0)


@pytest.mark.slow
async def test_a_consumer_that_never_reads_is_not_read_for(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.create("orders")
    for _ in range(12):
        await node.produce(batch_of("orders", [bytes(900_000)] * 4))
    served = counted_reads(node, monkeypatch)
    stream = consume(node)
    await until(lambda: len(served) > 0, pause_s=0)
    quick = [sum(len(batch.body) for batch in message.batches) async for message in consume(node, end=48)]
    assert sum(quick) > 40_000_000, "another consumer is served in the meantime"
    # HTTP/2's windows, which gRPC widens to 16 MiB on slow links, and the outgoing messages: the
    # rest of these 43 MB stays on disk until the consumer reads.
    assert sum(served) - sum(quick) < 28_000_000
    stream.cancel()


async def test_all_who_follow_get_the_same_bytes_which_are_read_once(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.create("orders")
    await fill(node, 1)
    served = counted_reads(node, monkeypatch)
    streams = [consume(node, offset=1) for _ in range(5)]
    tails = node.raft_group.tails
    await until(lambda: waiting(tails) == 5, pause_s=0)
    result = await node.produce(batch_of("orders", [b"new"]))
    messages = [await stream.read() for stream in streams]
    assert [values_in(message) for message in messages] == [[b"new"]] * 5
    assert {raft_index_of(message.token) for message in messages} == {raft_index_of(result.token)}
    assert len(served) == 1
    for stream in streams:
        stream.cancel()
    await until(lambda: not tails.is_awaited(), pause_s=0)


async def test_what_is_kept_for_others_is_given_only_where_it_is_the_answer(node: LocalNode) -> None:
    """Another partition at the same offset, less room, another offset, and newer entries."""
    for topic in ("orders", "others"):
        await node.create(topic, 2)
    values = await fill(node, 3)
    await node.produce(batch_of("others", [b"other"]))
    await node.produce(batch_of("orders", [b"beside"], partition=1))
    first = await node.fetch("orders", 0)
    assert values_in(first) == values
    assert values_in(await node.fetch("others", 0)) == [b"other"]
    assert values_in(await node.fetch("orders", 0)) == values
    assert values_in(await node.fetch("orders", 0, partition=1)) == [b"beside"]
    assert values_in(await node.fetch("orders", 0)) == values
    assert values_in(await node.fetch("orders", 0, max_bytes=1)) == values[:1]
    assert values_in(await node.fetch("orders", 0)) == values
    assert values_in(await node.fetch("orders", 1)) == values[1:]
    later = await node.produce(batch_of("others", [b"more"]))
    again = await node.fetch("orders", 0)
    assert (values_in(again), raft_index_of(again.token)) == (values, raft_index_of(later.token))
    await node.produce(batch_of("orders", [b"last"]))
    assert values_in(await node.fetch("orders", 0)) == [*values, b"last"]
    await node.topics.DeleteTopic(service_pb2.DeleteTopicRequest(name="orders"), timeout=TIMEOUT_S)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.fetch("orders", 0)
    assert error_info(caught.value).reason == "UNKNOWN_TOPIC"


async def test_a_reader_of_a_deleted_topic_gets_nothing_of_a_later_one(node: LocalNode) -> None:
    old = await node.create("orders")
    await fill(node, 2)
    stream = consume(node, offset=2, topic_id=old.topic_id)
    await until(lambda: waiting(node.raft_group.tails) == 1, pause_s=0)
    await node.topics.DeleteTopic(service_pb2.DeleteTopicRequest(name="orders"), timeout=TIMEOUT_S)
    new = await node.create("orders")
    await fill(node, 3)
    queries = [service_pb2.OffsetQuery(latest=True)]

    async def ask(topic_id: int) -> None:
        request = service_pb2.ListOffsetsRequest(topic="orders", queries=queries, topic_id=topic_id)
        await node.log.ListOffsets(request, timeout=TIMEOUT_S)

    for call in (node.fetch("orders", 2, topic_id=old.topic_id), ask(old.topic_id)):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call
        info = error_info(caught.value)
        assert info.reason == "TOPIC_REPLACED"
        assert raft_index_of(Token.parse(info.metadata["token"])) == new.topic_id
    with pytest.raises(PartitionFailed, match="UNKNOWN_TOPIC"):  # it was told when the topic was deleted
        await stream.read()
    await ask(new.topic_id)
    assert len(values_in(await node.fetch("orders", 0, topic_id=new.topic_id))) == 3
    with pytest.raises(grpc.aio.AioRpcError) as caught:  # an id that is not there yet, by the cluster's word
        await ask(new.topic_id + 1000)
    assert error_info(caught.value).reason == "UNKNOWN_TOPIC"


async def test_many_slow_consumers_get_smaller_messages(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.grpc.budget.limit_bytes = 8 * 64_000
    monkeypatch.setattr(outbound_module, "SHARE_BYTES_MIN", 1_000)
    await node.create("orders")
    await fill(node, 30, size=10_000)
    first = await consume(node).read()
    assert 5 <= len(first.batches) <= 7


@pytest.mark.slow
async def test_a_damaged_body_is_never_served(node: LocalNode, tmp_path: Path) -> None:
    await node.create("orders")
    values = await fill(node, 3, size=100)
    damage(tmp_path / "n1", values[1])
    assert values_in(await node.fetch("orders", 0, max_bytes=1)) == values[:1]
    for offset in (0, 1):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.fetch("orders", offset)
        assert caught.value.code() is grpc.StatusCode.DATA_LOSS
        assert error_info(caught.value).reason == "DATA_DAMAGED"
        assert ".log, position " in caught.value.details()
    assert values_in(await node.fetch("orders", 2)) == values[2:]
    assert node.engine.log.corruptions, "storage knows of it, too"


def damage(data: Path, value: bytes) -> None:
    """Change one bit of a record in the log file."""
    (file,) = (data / "group-0" / "log").glob("*.log")
    content = bytearray(file.read_bytes())
    content[content.index(value)] ^= 1
    with file.open("r+b") as opened:
        opened.write(content)


async def test_offsets_by_name_and_time(node: LocalNode) -> None:
    await node.create("orders", 2)
    times = [(await node.produce(batch_of("orders", [b"x", b"y"]))).append_time_ms for _ in range(3)]
    query = service_pb2.OffsetQuery
    request = service_pb2.ListOffsetsRequest(
        topic="orders",
        queries=[
            query(earliest=True),
            query(latest=True),
            query(append_time_ms=0),
            query(append_time_ms=times[-1] + 1),
            query(partition=1, latest=True),
            query(partition=1, append_time_ms=0),
        ],
    )
    response = await node.log.ListOffsets(request, timeout=TIMEOUT_S)
    assert [answer.offset for answer in response.answers] == [0, 6, 0, 6, 0, 0]
    assert [answer.partition for answer in response.answers] == [0, 0, 0, 0, 1, 1]
    assert response.answers[2].append_time_ms == times[0]
    assert response.answers[3].append_time_ms == 0
    assert raft_index_of(response.token) == node.engine.applied_index


async def test_queries_are_checked(node: LocalNode) -> None:
    await node.create("orders")
    query = service_pb2.OffsetQuery
    for queries, reason in (
        ([query(partition=3, latest=True)], "UNKNOWN_PARTITION"),
        ([query()], "BAD_REQUEST"),
        ([query(latest=True)] * 10_001, "BAD_REQUEST"),
    ):
        request = service_pb2.ListOffsetsRequest(topic="orders", queries=queries)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.log.ListOffsets(request, timeout=TIMEOUT_S)
        assert error_info(caught.value).reason == reason


async def test_a_session_read_waits_for_its_entry(pair: tuple[LocalNode, LocalNode]) -> None:
    leader, follower = pair
    await leader.create("orders")
    follower.engine.hold()
    result = await leader.produce(batch_of("orders", [b"mine"]))
    session = {"consistency": service_pb2.CONSISTENCY_SESSION, "after": [result.token]}
    reading = asyncio.ensure_future(follower.fetch("orders", 0, **session))
    for _ in range(5):  # time for the session read to return, if it did not wait
        assert values_in(await follower.fetch("orders", 0)) == [], "a committed read may lag"
    assert not reading.done()
    follower.engine.release()
    assert values_in(await reading) == [b"mine"]


@pytest.mark.parametrize(
    ("after", "reason"),
    [
        ([b"12"], "BAD_REQUEST"),
        ([Token.of(b"another cluster!", {0: 1})], "WRONG_CLUSTER"),
        ([Token.of(b"another cluster!", {0: 1}), NO_TOKEN], "WRONG_CLUSTER"),
        ([NO_TOKEN] * 17, "BAD_REQUEST"),
    ],
)
async def test_what_is_no_token_of_this_cluster_is_refused(
    node: LocalNode, after: list[bytes], reason: str
) -> None:
    await node.create("orders")
    with pytest.raises(grpc.aio.AioRpcError, match="after: ") as caught:
        await node.fetch("orders", 0, after=after)
    assert error_info(caught.value).reason == reason


async def test_a_stream_and_a_question_for_offsets_wait_for_the_session_s_entry_too(pair: Pair) -> None:
    leader, follower = pair
    await leader.create("orders")
    follower.engine.hold()
    result = await leader.produce(batch_of("orders", [b"mine"]))
    session = {"consistency": service_pb2.CONSISTENCY_SESSION, "after": [result.token]}
    queries = [service_pb2.OffsetQuery(partition=0, latest=True)]
    asked = service_pb2.ListOffsetsRequest(topic="orders", queries=queries, **session)
    offsets = asyncio.ensure_future(waited_for(follower.log.ListOffsets(asked, timeout=TIMEOUT_S)))
    stream = consume(follower, **session)
    lagging = service_pb2.ListOffsetsRequest(topic="orders", queries=queries)
    answer = await follower.log.ListOffsets(lagging, timeout=TIMEOUT_S)
    assert [each.offset for each in answer.answers] == [0], "a committed read may lag"
    assert not offsets.done()
    follower.engine.release()
    assert [each.offset for each in (await offsets).answers] == [1]
    assert values_in(await stream.read()) == [b"mine"]
    stream.cancel()


@pytest.mark.slow
async def test_a_session_read_that_is_not_reached_in_time_says_how_far_it_is(
    pair: tuple[LocalNode, LocalNode],
) -> None:
    leader, follower = pair
    await leader.create("orders")
    follower.engine.hold()
    result = await leader.produce(batch_of("orders"))
    request = service_pb2.FetchRequest(
        topic="orders", consistency=service_pb2.CONSISTENCY_SESSION, after=[result.token]
    )
    for timeout_s in (0.3, 3, TIMEOUT_S):  # a busy machine's answer may come after the caller's time
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await follower.log.Fetch(request, timeout=timeout_s)
        if caught.value.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
            break
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
    info = error_info(caught.value)
    assert info.reason == "NOT_CAUGHT_UP"
    assert info.metadata["applied_index"] == str(follower.engine.applied_index)


async def test_a_linearizable_read_waits_for_what_the_leader_has_acknowledged(pair: Pair) -> None:
    leader, follower = pair
    await leader.create("orders")
    follower.engine.hold()
    await leader.produce(batch_of("orders", [b"acknowledged"]))
    assert not (await follower.fetch("orders", 0)).batches  # committed may lag
    reads = [
        asyncio.ensure_future(follower.fetch("orders", 0, consistency=LINEARIZABLE)),
        asyncio.ensure_future(first_of_stream(follower)),
    ]
    queries = [service_pb2.OffsetQuery(partition=0, latest=True)]
    asked = service_pb2.ListOffsetsRequest(topic="orders", queries=queries, consistency=LINEARIZABLE)
    offsets = asyncio.ensure_future(waited_for(follower.log.ListOffsets(asked, timeout=TIMEOUT_S)))
    await until(lambda: follower.engine.reads_asked == 3, pause_s=0)
    assert not any(read.done() for read in (*reads, offsets))
    follower.engine.release()
    for read in reads:
        assert [batch.base_offset for batch in (await read).batches] == [0]
    assert [answer.offset for answer in (await offsets).answers] == [1]


async def test_a_consumer_is_confirmed_at_the_start_of_its_stream_only(pair: Pair) -> None:
    leader, follower = pair
    await leader.create("orders")
    await leader.produce(batch_of("orders"))
    stream = consume(follower, consistency=LINEARIZABLE)
    assert (await stream.read()).batches[0].base_offset == 0
    await leader.produce(batch_of("orders"))
    assert (await stream.read()).batches[0].base_offset == 1
    assert follower.engine.reads_asked == 1
    stream.cancel()


async def test_an_unconfirmed_read_is_refused_and_says_why(node: LocalNode) -> None:
    await node.create("orders")
    node.engine.lose_leader()
    for read in (node.fetch("orders", 0, consistency=LINEARIZABLE), first_of_stream(node)):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await read
        assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
        assert error_info(caught.value).reason == "NOT_CONFIRMED"
        assert "no majority" in str(caught.value.details())


async def test_a_linearizable_read_is_repeated_while_there_is_a_leader(pair: Pair) -> None:
    leader, follower = pair
    await leader.create("orders")
    await leader.produce(batch_of("orders"))
    follower.engine.unconfirmed = 2
    assert (await follower.fetch("orders", 0, consistency=LINEARIZABLE)).high_watermark == 1
    assert follower.engine.reads_asked == 3
    follower.engine.unconfirmed = 1_000_000
    request = service_pb2.FetchRequest(topic="orders", consistency=LINEARIZABLE)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await follower.log.Fetch(request, timeout=0.3)
    assert error_info(caught.value).reason == "NOT_CONFIRMED"


async def test_an_unknown_consistency_is_refused(node: LocalNode) -> None:
    await node.create("orders")
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.fetch("orders", 0, consistency=9)
    assert error_info(caught.value).reason == "BAD_REQUEST"


async def first_of_stream(node: LocalNode) -> service_pb2.FetchResponse:
    stream = consume(node, consistency=LINEARIZABLE)
    response: service_pb2.FetchResponse = await stream.read()
    stream.cancel()
    return response


async def waited_for(call: Any) -> Any:
    return await call
