"""Records with random keys over many partitions, beside the same records on one partition."""

from __future__ import annotations

import asyncio
import random
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeAlias

import confluent_kafka
import grpc.aio

from bench import machine
from bench.cases.kafka import kafka_cluster
from bench.load.stamps import stamp
from bench.load.workers import Workers, client_cores, workers
from bench.measure import Sample, Series
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected, publish_async
from bench.result import Result
from bench.run import Once, Run, Sides
from bench.sides import Ours, Side
from quorumlog.client import AsyncProducer
from quorumlog.proto import records_pb2, records_pb2_grpc

REPLAYS: Final = (
    *("keyed-replay-100", "keyed-replay-1000", "keyed-first-100", "keyed-first-1000"),
    *("keyed-topics-100", "keyed-records-100"),
)
HISTORIES: Final = "keyed-history-100", "keyed-history-100-cold"
STREAMS: Final = "keyed-stream-1", "keyed-stream-100", "keyed-stream-1000"
KAFKA_STREAMS: Final = "keyed-kafka-16", "keyed-kafka-100"

ONE: Final = "one partition"
_COROUTINES, _SENDS_EACH = 64, 280
_FEW = 10
_HISTORY_RECORDS, _HISTORY_BYTES, _HISTORY_AT_ONCE = 400_000, 300, 128
_PER_S, _STREAM_S, _STREAM_BYTES = 5_000, 4, 1024

_Submit: TypeAlias = Callable[[int, bytes], Awaitable[Awaitable[object]]]  # takes a key and a value


def random_key() -> bytes:
    """Return a key of ten digits."""
    return b"%010d" % random.getrandbits(32)


def _beside_one(run: Run, ours: Ours, case: str, unit: str, many: Series, one: Series, what: str) -> Result:
    return run.result(case, unit, "higher", {ours.name: many, ONE: one}, Sides(ours), what)


async def replays(run: Run) -> Sequence[Result]:
    """Measure reading what 64 coroutines have written, and a new consumer of a topic with ten records."""
    count = _COROUTINES * _SENDS_EACH
    async with AsyncExitStack() as stack:
        ours = await stack.enter_async_context(run.ours())
        producer = await stack.enter_async_context(ours.client.producer())
        channel = await stack.enter_async_context(grpc.aio.insecure_channel(ours.nodes.servers[0]))
        works: dict[str, Once] = {}
        for partitions in 1, 100, 1000:
            topic, few = await ours.target(partitions), await ours.target(partitions)
            await _write_concurrently(producer, [topic])
            for _ in range(_FEW):
                await producer.send(few, bytes(100), key=random_key())
            works[f"replay-{partitions}"] = partial(_replay, ours, [topic], count)
            works[f"first-{partitions}"] = partial(_start, ours, few)
            if partitions < 1000:
                works[f"records-{partitions}"] = partial(_stream_records, channel, topic, count)
        topics = [await ours.target() for _ in range(100)]
        await _write_concurrently(producer, topics)
        works["topics-100"] = partial(_replay, ours, topics, count)
        series = await run.in_turn(works)
        written = f"{count:,} records of 100 B with random keys, from {_COROUTINES} coroutines"
        kinds = {
            "replay": ("records/s", "replay-1", f"{written}; one consumer"),
            "first": ("consumers/s", "first-1", f"a new consumer reads {_FEW} records, and closes"),
            "topics": ("records/s", "replay-1", f"{written}, over topics of one partition; one consumer"),
            "records": ("records/s", "records-1", f"{written}; Records/ConsumeStream of the whole topic"),
        }
        results = []
        for case in REPLAYS:
            unit, one, what = kinds[case.split("-")[1]]
            many = series[case.removeprefix("keyed-")]
            results.append(_beside_one(run, ours, case, unit, many, series[one], what))
        return results


async def _write_concurrently(producer: AsyncProducer, topics: Sequence[str]) -> None:
    async def write() -> None:
        for _ in range(_SENDS_EACH):
            await producer.send(random.choice(topics), bytes(100), key=random_key())

    await asyncio.gather(*(write() for _ in range(_COROUTINES)))


async def _replay(ours: Ours, topics: Sequence[str], count: int) -> Sample:
    began_s, seen = time.perf_counter(), 0
    async with ours.client.consumer(*topics, end="latest") as consumer:
        async for _record in consumer:
            seen += 1
    assert seen == count, seen
    return Sample(seen / (time.perf_counter() - began_s))


async def _start(ours: Ours, topic: str) -> Sample:
    return Sample(statistics.median([(await _replay(ours, [topic], _FEW)).value / _FEW for _ in range(3)]))


async def _stream_records(channel: grpc.aio.Channel, topic: str, count: int) -> Sample:
    stub: Any = records_pb2_grpc.RecordsStub(channel)  # type: ignore[no-untyped-call]
    request = records_pb2.ConsumeRecordsRequest(topic=topic, all_partitions=True, until_end=True)
    began_s, seen = time.perf_counter(), 0
    async for response in stub.ConsumeStream(request):
        for _record in response.records:
            seen += 1
    assert seen == count, seen
    return Sample(seen / (time.perf_counter() - began_s))


async def histories(run: Run) -> Sequence[Result]:
    """Measure the replay of a history that fills several segments, also with an empty page cache."""
    async with run.ours(1) as ours, ours.client.producer() as producer:
        (node,) = ours.nodes

        async def cold(topic: str) -> Sample:
            machine.drop_cached(node.data)
            return await _replay(ours, [topic], _HISTORY_RECORDS)

        works: dict[str, Once] = {}
        for partitions in 1, 100:
            topic = await ours.target(partitions)
            for _ in range(_HISTORY_RECORDS // _HISTORY_AT_ONCE):
                for _ in range(_HISTORY_AT_ONCE):
                    await producer.submit(topic, bytes(_HISTORY_BYTES), key=random_key())
                await producer.flush()
            works[f"cold-{partitions}"] = partial(cold, topic)
            works[f"warm-{partitions}"] = partial(_replay, ours, [topic], _HISTORY_RECORDS)
        series = await run.in_turn(works)
        what = f"{_HISTORY_RECORDS:,} records of {_HISTORY_BYTES} B, written {_HISTORY_AT_ONCE} at a time"
        return [
            _beside_one(
                run, ours, case, "records/s", series[f"{how}-100"], series[f"{how}-1"], f"{what}; {how}"
            )
            for case, how in zip(HISTORIES, ("warm", "cold"), strict=True)
        ]


async def streams(run: Run) -> Sequence[Result]:
    """Measure the time from sending a record to its delivery in another process, at a fixed rate."""
    async with run.sides("nats") as sides:
        return [await _stream(run, sides, case) for case in STREAMS]


async def kafka_streams(run: Run) -> Sequence[Result]:
    """Measure the same with confluent-kafka as the producer and as the consumer."""
    async with run.sides("nats") as sides, kafka_cluster(run) as (ours, config):
        await asyncio.gather(
            *(sides.ours.stop(node.node_id) for node in sides.ours.nodes)
        )  # it has no listener
        return [await _stream(run, replace(sides, ours=ours), case, config) for case in KAFKA_STREAMS]


async def _stream(run: Run, sides: Sides, case: str, kafka: dict[str, Any] | None = None) -> Result:
    partitions = int(case.rpartition("-")[2])
    async with AsyncExitStack() as stack:
        works: dict[str, Once] = {}
        for side in sides:
            kind, addresses = side.kind, await side.addresses()
            if side is sides.ours and kafka is not None:
                kind, addresses = "kafka", [kafka["bootstrap.servers"]]
                target, submit = _kafka_writer(kafka, await sides.ours.target(partitions))
            else:
                target, submit = await stack.enter_async_context(_writer(side, partitions))
            job = {"job": "follow", "kind": kind, "addresses": addresses, "target": target}
            works[side.name] = partial(_deliver, submit, await stack.enter_async_context(workers(1, job)))
        series = await run.in_turn(works)
    what = (
        f"{_STREAM_BYTES} B with random keys over {partitions} partitions, at {_PER_S}/s for {_STREAM_S} s "
        "(open loop), read by a consumer group; value is the median time from the planned sending to reading"
        "; NATS: one stream with a subject for each partition, and a push consumer"
    )
    return run.result(case, "ms", "lower", series, sides, what)


@asynccontextmanager
async def _writer(side: Side, partitions: int) -> AsyncIterator[tuple[str, _Submit]]:
    """Create a topic or a stream. Yield its name, and a function that sends without awaiting the result."""
    if isinstance(side, NatsCluster):
        name = await side.target(keyed=True)
        async with connected(await side.addresses()) as stream:
            yield name, lambda key, value: publish_async(stream, f"{name}.{key % partitions}", value)
        return
    assert isinstance(side, Ours)
    topic = await side.target(partitions)
    async with side.client.producer() as producer:
        yield topic, lambda key, value: producer.submit(topic, value, key=b"%d" % key)


def _kafka_writer(config: dict[str, Any], topic: str) -> tuple[str, _Submit]:
    producer = confluent_kafka.Producer(config)
    producer.list_topics(topic)
    unawaited = asyncio.get_running_loop().create_future()  # the reader's count proves the delivery
    unawaited.set_result(None)

    async def submit(key: int, value: bytes) -> Awaitable[object]:
        producer.produce(topic, value, b"%d" % key)
        producer.poll(0)
        return unawaited

    return topic, submit


async def _deliver(submit: _Submit, reader: Workers) -> Sample:
    count = _PER_S * _STREAM_S
    reading = asyncio.create_task(reader.all({"count": count}))
    began_s, acknowledgements = time.perf_counter() + 0.05, list[Awaitable[object]]()
    while (sent := len(acknowledgements)) < count:
        for number in range(sent, min(count, sent + 500, int((time.perf_counter() - began_s) * _PER_S))):
            value = stamp(began_s + number / _PER_S).ljust(_STREAM_BYTES, b"\0")
            acknowledgements.append(await submit(random.getrandbits(32), value))
        await asyncio.sleep(0.001)
    for acknowledgement in acknowledgements:
        await acknowledgement
    (answer,) = answers = await reading
    return Sample(1000 * statistics.median(answer["times_s"]), answer["times_s"], client_cores(answers))
