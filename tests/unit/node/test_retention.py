"""The start of the log moves: the responses that readers get."""

from __future__ import annotations

import asyncio

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base.errors import OffsetOutOfRange
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.fetching.locator import Locator
from quorumlog.client.consumer.starts import LATEST, StartAt
from quorumlog.node.reading.encoder import Encoder
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.entry import command_fragment
from quorumlog.proto.token import NO_TOKEN, Token
from quorumlog.raft.base.proposal import Proposal
from quorumlog.storage.errors import OutOfLog
from tests.support.commands import expiry_before
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, error_info
from tests.support.node.fetch_stream import PartitionFailed, PartitionStream
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until


async def started(start_node: StartNode, count: int = 30) -> LocalNode:
    """A node with some segments in its log; each batch has one record."""
    node = await start_node(log__segment_entries="4")
    await node.create("orders")
    for number in range(count):
        await node.produce(batch_of("orders", [b"%d" % number * 50]))
    return node


def _expiry(engine, base):
    return Proposal(command_fragment(entry_pb2.Command(operations=[expiry_before(engine.machine, base)])))


async def move_start(node: LocalNode, *, drop: bool = True) -> int:
    """Move the start into the middle, and drop what stands before; return the first offset that is left."""
    engine = node.engine
    base = engine.log.bases[len(engine.log.bases) // 2]
    await engine.propose(_expiry(engine, base), TIMEOUT_S)
    if drop:
        engine.log.drop_before(base)
    (topic,) = engine.machine.topics  # type: ignore[attr-defined]
    start: int = topic.partitions[0].start_offset
    assert start > 5
    return start


@pytest.fixture
def overtaken(monkeypatch):
    """Holds streams at offset 1 until it is set. Flow control would let the node send all records at once."""
    event, message = asyncio.Event(), Encoder.message

    async def held(encoder, selected, **options):
        made = await message(encoder, selected, **options)
        if selected.next_offset == 2:
            await event.wait()
        return made

    monkeypatch.setattr(Encoder, "message", held)
    return event


def range_in(error: grpc.aio.AioRpcError | PartitionFailed) -> dict[str, str]:
    info = error if isinstance(error, PartitionFailed) else error_info(error)
    assert info.reason == "OFFSET_OUT_OF_RANGE"
    return {name: value for name, value in info.metadata.items() if name != "token"}


def consume(node: LocalNode, offset: int, end: int = 0) -> PartitionStream:
    return PartitionStream(node.log, "orders", offset, end=end, max_bytes=1)


@pytest.mark.parametrize("drop", [False, True])
async def test_below_the_start_every_reader_gets_the_range(start_node: StartNode, *, drop: bool) -> None:
    """Whether the files are gone yet or not."""
    node = await started(start_node)
    start = await move_start(node, drop=drop)
    expected = {"earliest": str(start), "latest": "30", "partition": "0"}
    for offset in (0, start - 1):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.fetch("orders", offset)
        assert range_in(caught.value) == expected
        with pytest.raises(PartitionFailed) as caught:
            await consume(node, offset).read()
        assert range_in(caught.value) == expected
    response = await node.fetch("orders", start)
    assert (response.batches[0].base_offset, response.start_offset) == (start, start)


@pytest.mark.parametrize("drop", [False, True])
async def test_offsets_that_are_looked_up_can_be_read(start_node: StartNode, *, drop: bool) -> None:
    node = await started(start_node)
    start = await move_start(node, drop=drop)
    queries = [
        service_pb2.OffsetQuery(earliest=True),
        service_pb2.OffsetQuery(latest=True),
        service_pb2.OffsetQuery(append_time_ms=1),
    ]
    request = service_pb2.ListOffsetsRequest(topic="orders", queries=queries)
    answers = (await node.log.ListOffsets(request, timeout=TIMEOUT_S)).answers
    assert [answer.offset for answer in answers] == [start, 30, start]
    (batch, *_) = (await node.fetch("orders", start)).batches
    assert answers[2].append_time_ms == batch.append_time_ms


async def test_an_overtaken_consumer_gets_an_error_and_one_that_is_ahead_goes_on(
    start_node: StartNode, overtaken: asyncio.Event
) -> None:
    """While running."""
    node = await started(start_node)
    behind, ahead = consume(node, 0), consume(node, 29)
    assert (await behind.read()).batches[0].base_offset == 0
    assert (await ahead.read()).batches[0].base_offset == 29
    start = await move_start(node)
    overtaken.set()
    with pytest.raises(PartitionFailed) as caught:
        await _read_on(behind)
    assert range_in(caught.value) == {"earliest": str(start), "latest": "30", "partition": "0"}
    await node.produce(batch_of("orders", [b"new"]))
    assert (await ahead.read()).batches[0].base_offset == 30
    behind.cancel()
    ahead.cancel()


async def _read_on(call: grpc.aio.UnaryStreamCall[object, service_pb2.FetchResponse]) -> None:
    while await call.read():
        pass


async def test_files_that_go_while_they_are_read_are_looked_for_again(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between looking and reading, in another thread. The records may be in the archive now."""
    node = await started(start_node)
    log = node.engine.log
    read_body, dropped = log.read_body, []

    def read_late(base: int, position: int, size: int) -> bytes:
        if not dropped:
            dropped.append(base)
            raise OutOfLog(base, 99, 99)
        return read_body(base, position, size)

    monkeypatch.setattr(log, "read_body", read_late)
    response = await node.fetch("orders", 0)
    assert (response.batches[0].base_offset, dropped) == (0, [1])


@pytest.mark.slow
async def test_readers_under_way_while_segments_go(start_node: StartNode) -> None:
    """No crash, no wrong byte: records in order, then out of range."""
    node = await started(start_node, 120)
    readers = [asyncio.ensure_future(_read_all(node, offset)) for offset in (0, 10, 40, 80, 119)]
    engine = node.engine
    for base in engine.log.bases[1:-2:3]:
        await engine.propose(_expiry(engine, base), TIMEOUT_S)
        engine.log.drop_before(base)
        await node.fetch("orders", 119)
    assert engine.log.first_index > 90
    ends = await asyncio.gather(*readers)
    assert ends[-1] == 120
    assert not engine.log.corruptions


async def _read_all(node: LocalNode, offset: int) -> int:
    """Read on to the end, or until it is out of range; return the offset."""
    found: PartitionFailed | None = None
    try:
        async for message in consume(node, offset, end=120):
            for batch in message.batches:
                assert batch.base_offset == offset
                offset += 1
    except PartitionFailed as error:
        found = error
    assert offset == 120 if found is None else offset < int(range_in(found)["earliest"])
    return offset


async def test_a_reader_at_the_tail_of_a_log_that_starts_over_goes_elsewhere(start_node: StartNode) -> None:
    """A state is installed beneath two readers: other nodes may still have what they wait for."""
    leader, node = await started(start_node), await start_node("n2", leads=False, log__segment_entries="4")
    follower = node.engine
    for frame in leader.engine.entries[:10]:
        follower.receive(frame)
    waiting = asyncio.ensure_future(node.fetch("orders", 8, max_wait_ms=20_000))
    streaming = consume(node, 8)
    streamed = asyncio.ensure_future(streaming.read())
    await node.fetch("orders", 0)
    base = leader.engine.log.bases[-2]
    state = leader.engine.log.open_snapshot(base)
    follower.log.install(leader.engine.log.header_of(base), state.read(0, state.size))
    follower.machine.restore(*follower.log.load_snapshot())
    follower.applied_index = base - 1
    for listener in follower.on_applied:
        listener()
    with pytest.raises(grpc.aio.AioRpcError, match="yet; retry on another node") as caught:
        await waiting
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
    with pytest.raises(PartitionFailed, match=r"NOT_CAUGHT_UP: .* yet; retry on another node"):
        await streamed
    for frame in leader.engine.entries[base - 1 :]:
        follower.receive(frame)
    assert (await node.fetch("orders", 29)).high_watermark == 30
    await until(lambda: follower.applied_index == leader.engine.applied_index, pause_s=0)


@pytest.mark.parametrize(("start", "begins"), [("earliest", True), (-25, True), (0, False)])
async def test_a_client_begins_where_the_log_does_unless_it_asked_for_an_offset(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch, start: int | str, *, begins: bool
) -> None:
    """The start moves between the lookup and the read; the client never skips requested records."""
    node = await started(start_node)
    earliest = await move_start(node)

    async def before(
        _: Locator, topic: str, wanted: list[tuple[int, StartAt]], *others: object, is_final: bool
    ) -> tuple[list[int], Token]:
        """Respond as if the log still began at 0 and had 25 records."""
        return [25 if where == LATEST else where.offset or 0 for _, where in wanted], NO_TOKEN

    monkeypatch.setattr(Locator, "_look_up", before)
    async with AsyncClient([node.address]) as client:
        consumer = client.consumer("orders", start=start, end={("orders", 0): 30})
        if begins:
            assert [record.offset async for record in consumer] == list(range(earliest, 30))
        else:
            with pytest.raises(OffsetOutOfRange) as caught:
                await consumer.getone()
            assert caught.value.earliest == earliest
        await consumer.close()


async def test_an_overtaken_client_gets_an_error_and_goes_on_after_a_seek(
    start_node: StartNode, overtaken: asyncio.Event
) -> None:
    """Nothing is skipped silently."""
    node = await started(start_node)
    async with (
        AsyncClient([node.address]) as client,
        client.consumer("orders", max_fetch_bytes=1, max_buffered_bytes=1) as consumer,
    ):
        assert (await consumer.getone()).offset == 0
        earliest = await move_start(node)
        overtaken.set()
        with pytest.raises(OffsetOutOfRange) as caught:
            await _read_on_with(consumer)
        assert caught.value.earliest == earliest
        await consumer.seek("orders", 0, earliest)
        assert (await consumer.getone()).offset == earliest


async def _read_on_with(consumer: AsyncConsumer) -> None:
    while True:
        await consumer.getone()
