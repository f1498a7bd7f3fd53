"""What a consumer holds, and input that is refused before it is copied or sent."""

import asyncio
import itertools
import re

import pytest

import quorumlog
from quorumlog.client import AsyncClient, InvalidName, InvalidRequest, RecordTooLarge, UnknownPartition
from quorumlog.client.consumer.group import expressions
from quorumlog.client.consumer.group.expressions import Expressions
from quorumlog.node.service.group import session
from quorumlog.proto.protocol import MIB
from quorumlog.proto.text import FILE_BYTES_MAX, read_path
from tests.support.client.clusters import addresses
from tests.support.waiting import until


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("one")
        yield opened


@pytest.mark.slow
@pytest.mark.parametrize("is_backlog", [True, False], ids=["backlog", "burst at the tail"])
@pytest.mark.fake_nodes
async def test_a_slow_consumer_of_many_partitions_holds_one_buffer(cluster, is_backlog):
    def streams():
        return sum(node.streams for node in cluster.nodes.values())

    cluster.create("many", 40)
    values = [b"%d" % number * 5000 for number in range(3)]
    async with AsyncClient(addresses(cluster)) as client, client.producer(max_batch_size=1) as producer:
        consumer = client.consumer("many", max_buffered_bytes=40_000)
        if not is_backlog:
            await consumer.start()
            await until(lambda: streams() == 1)
        for partition in range(40):
            await producer.send_many("many", values, partition=partition)
        async with consumer:
            await until(lambda: not consumer._core.has_capacity and streams() <= 8)
            read = {}
            for _ in range(120):
                assert consumer._core.buffered_bytes < 60_000
                record = await consumer.getone()
                read.setdefault(record.partition, []).append(record.value)
            assert read == dict.fromkeys(range(40), values)


@pytest.mark.parametrize("reverse", [False, True])
async def test_a_read_is_bounded_by_the_size_without_compression(log, reverse):
    async with log.producer(compression_type="zstd") as producer:
        await producer.send_many("one", [bytes(MIB)] * 20)
    async with log.consumer("one", end="latest", reverse=reverse) as consumer:
        counts = []
        while not consumer.finished:
            counts.append(len(await consumer.getmany()))
    assert sum(counts) == 20
    assert max(counts) <= 8


@pytest.mark.slow
@pytest.mark.parametrize("reverse", [False, True])
async def test_very_many_empty_values_are_split_and_read_in_order(log, reverse):
    async with log.producer() as producer:
        assert len(await producer.send_many("one", [b""] * 140_000)) == 2
    async with log.consumer("one", end="latest", reverse=reverse) as consumer:
        offsets = [record.offset async for batch in consumer.batches() for record in batch.records()]
    assert offsets == sorted(range(140_000), reverse=reverse)


async def test_input_past_a_limit_is_refused_at_once(log):
    async with log.producer() as producer:
        with pytest.raises(InvalidName, match="got 21000000"):
            await producer.submit("x" * 21_000_000, b"one")
        with pytest.raises(RecordTooLarge, match="262144 headers"):
            await producer.submit("one", b"v", headers=itertools.repeat(("", b"")))
    with pytest.raises(UnknownPartition, match="at most 20000"):
        log.consumer("one", partitions=itertools.count())
    with pytest.raises(InvalidRequest, match="exceeds the request limit"):
        await log.describe_group("x" * 21_000_000)
    with pytest.raises(InvalidRequest, match="request too large: at most"):
        await log.describe_group("\N{SNOWMAN}" * 8_000_000)


def test_a_huge_file_is_not_read(tmp_path):
    with (tmp_path / "huge").open("wb") as file:
        file.truncate(FILE_BYTES_MAX + 1)
    with pytest.raises(OSError, match="at most 16 MiB"):
        read_path(tmp_path / "huge")


@pytest.mark.long
async def test_a_slow_expression_leaves_out_only_its_slow_names(monkeypatch, caplog):
    monkeypatch.setattr(expressions, "MATCH_S", 1.0)
    matcher = Expressions([re.compile("(a+)+b", re.IGNORECASE)])
    names = ["AAB", "a" * 60, "c", "ab"]
    matching = asyncio.create_task(matcher.matching(names))
    await asyncio.sleep(0.05)
    assert not matching.done()
    assert await matching == await matcher.matching(names) == ["AAB", "ab"]
    assert caplog.text.count("skipping topic") == 1


@pytest.mark.slow
async def test_an_expression_with_too_many_matches_names_the_remedy(log):
    await asyncio.gather(*(log.create_topic(f"{number:03}" + "x" * 246) for number in range(270)))
    with pytest.raises(InvalidRequest, match="270 topics match"):
        await log.consumer(re.compile("[0-9]+x+"), group="many").start()


async def test_a_session_timeout_past_the_limit_is_refused_by_its_name(log):
    with pytest.raises(InvalidRequest, match=r"session_timeout_ms: .* to 600000"):
        log.consumer("one", group="slow", session_timeout_ms=600_001)


@pytest.mark.slow
async def test_a_consumer_of_many_partitions_commits_all_of_them_when_it_leaves(log, monkeypatch):
    monkeypatch.setattr(session, "_LEAVE_OFFSETS", 3)
    await log.create_topic("many", 10)
    async with log.producer() as producer:
        for partition in range(10):
            await producer.send("many", b"v", partition=partition)
    async with log.consumer("many", group="all", commit_interval_ms=600_000) as consumer:
        for _ in range(10):
            await consumer.getone()
        assert await consumer.getmany(0) == []
    assert (await log.describe_group("all")).offsets == {("many", number): 1 for number in range(10)}
