"""confluent-kafka beside the native client, on the same three nodes."""

from __future__ import annotations

import asyncio
import resource
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from bench import machine
from bench.measure import Sample, Series, closed_loop
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, our_side

_PAYLOAD = bytes(100)
_COUNT = 300
_BATCH_BYTES = 256 * 1024
_BULK_BYTES = 64 << 20
_READS = 4  # of the topic in a sample: one takes too little CPU time to measure
_KILLS = 15
_AFTER = 20  # acknowledgements that prove that writes continue
_IDLE, _IDLE_GROUPS, _IDLE_S = 1_000, 100, 10.0
_NATIVE = "native client"


@asynccontextmanager
async def kafka_cluster(run: Run, *, validates: bool = True) -> AsyncIterator[tuple[Ours, dict[str, Any]]]:
    """Yield the nodes, and the configuration of a Kafka client."""
    settings = {"limits.connections": "4096", "kafka.validate_records": str(validates).lower()}
    with run.new_directory() as directory:
        async with our_side(directory, settings=settings, kafka=True) as ours:
            servers = ",".join(node.addresses.kafka for node in ours.nodes)
            yield ours, {"bootstrap.servers": servers, "log_level": 0}


def send(producer: Producer, topic: str) -> float:
    """Write one record, and return how long that took."""
    errors: list[object] = []
    began_s = time.perf_counter()
    producer.produce(topic, _PAYLOAD, on_delivery=lambda error, _: errors.append(error))
    while not errors:
        producer.poll(1)
    assert errors == [None], errors
    return time.perf_counter() - began_s


async def awaited(run: Run) -> Sequence[Result]:
    """Measure one write at a time."""
    async with kafka_cluster(run) as (ours, config), ours.client.producer() as native:
        topic, producer = await ours.target(), Producer(config | {"enable.idempotence": True, "linger.ms": 0})

        async def by_kafka() -> Sample:
            times_s = [send(producer, topic) for _ in range(_COUNT)]
            return Sample(statistics.median(times_s) * 1000, times_s)

        async def natively() -> Sample:
            times_s = (await closed_loop(lambda: native.send(topic, _PAYLOAD), _COUNT)).times_s
            return Sample(statistics.median(times_s) * 1000, times_s)

        series = await run.in_turn({ours.name: by_kafka, _NATIVE: natively})
        what = f"100 B, one at a time, {_COUNT} per repeat, idempotent, linger.ms=0; the median latency"
        return [run.result("kafka-awaited", "ms", "lower", series, Sides(ours), what)]


async def bulk(run: Run) -> Sequence[Result]:
    """Measure the CPU time of all nodes for a record, with batches of equal size."""
    results = []
    async with kafka_cluster(run) as (ours, config):
        for name, size in (("100", 100), ("1k", 1024)):
            work = _Bulk(ours, config, size)
            what = (
                f"{work.count:,} records of {size} B in batches of 256 KiB; CPU time of all nodes, less idle"
            )
            writers = {_NATIVE: work.produce_natively}
            readers = {_NATIVE: work.consume_natively, f"{_NATIVE} by batches": work.consume_batches}
            for verb, kafka, natives, times in (
                ("idempotent", partial(work.produce, is_idempotent=True), writers, 1),
                ("produce", work.produce, writers, 1),
                ("consume", work.consume, readers, _READS),
            ):
                sides = {ours.name: kafka, **natives}
                works = {side: partial(work.cpu_of, each, times) for side, each in sides.items()}
                series = await run.in_turn(works)
                results.append(run.result(f"kafka-{verb}-{name}", "us", "lower", series, Sides(ours), what))
    return results


async def validation(run: Run) -> Sequence[Result]:
    """Measure the cost of `kafka.validate_records`, with the same writes to two clusters in turn."""
    results = []
    async with kafka_cluster(run) as default, kafka_cluster(run, validates=False) as trusting:
        ours = default[0]
        for name, size in (("100", 100), ("1k", 1024)):
            sides = {ours.name: _Bulk(*default, size), "without validation": _Bulk(*trusting, size)}
            series = await run.in_turn(
                {side: partial(each.cpu_of, each.produce, 1) for side, each in sides.items()}
            )
            what = f"records of {size} B in batches of 256 KiB; CPU time of all nodes, less idle"
            results.append(run.result(f"kafka-validation-{name}", "us", "lower", series, Sides(ours), what))
    return results


class _Bulk:
    """Each side reads the topic that it wrote last, so no batch is translated."""

    def __init__(self, ours: Ours, config: dict[str, Any], size: int) -> None:
        self.count = _BULK_BYTES // size
        self._ours, self._config, self._value = ours, config, bytes(size)
        self._topics: dict[str, str] = {}

    async def cpu_of(self, work: Callable[[], Awaitable[None]], times: int) -> Sample:
        """Subtract what idle nodes use in the same time, since the clients differ in speed."""
        await asyncio.sleep(0.5)  # the last segment is sealed
        idle_s, idle_for_s = await self._spent(lambda: asyncio.sleep(0.5))
        cpu_s, elapsed_s = map(sum, zip(*[await self._spent(work) for _ in range(times)], strict=True))
        return Sample((cpu_s - idle_s / idle_for_s * elapsed_s) / (times * self.count) * 1e6)

    async def _spent(self, work: Callable[[], Awaitable[None]]) -> tuple[float, float]:
        before_s, began_s = sum(map(machine.cpu_s, self._ours.pids)), time.perf_counter()
        await work()
        return sum(map(machine.cpu_s, self._ours.pids)) - before_s, time.perf_counter() - began_s

    async def produce(self, *, is_idempotent: bool = False) -> None:
        """With idempotence, librdkafka does not pipeline: its window of five requests counts records."""
        topic = self._topics["kafka"] = await self._ours.target()
        batching = {"batch.size": _BATCH_BYTES, "linger.ms": 100, "queue.buffering.max.messages": 0}
        producer = Producer(self._config | batching | {"enable.idempotence": is_idempotent})
        producer.list_topics(topic)
        assert producer.produce_batch(topic, [{"value": self._value}] * self.count, partition=0) == self.count
        assert producer.flush(60) == 0
        await self._ours.settled()

    async def produce_natively(self) -> None:
        topic = self._topics[_NATIVE] = await self._ours.target()
        async with self._ours.client.producer(max_batch_size=_BATCH_BYTES) as producer:
            await producer.send_many(topic, [self._value] * self.count)
        await self._ours.settled()

    async def consume(self) -> None:
        # By default it pauses for a second whenever it has prefetched 100,000 records.
        config = self._config | {
            "group.id": "none",
            "enable.auto.commit": False,
            "fetch.queue.backoff.ms": 10,
        }
        with closing(Consumer(config)) as consumer:
            consumer.assign([TopicPartition(self._topics["kafka"], 0, 0)])
            left, until_s = self.count, time.monotonic() + 60
            while left:
                assert time.monotonic() < until_s, f"{left} records are missing"
                left -= len(consumer.consume(min(left, 10_000), 1))

    async def consume_natively(self) -> None:
        """Make an object of each record, as confluent-kafka does. A slower reader costs a node more."""
        async with self._ours.client.consumer(self._topics[_NATIVE], end="latest") as consumer:
            assert sum([1 async for _ in consumer]) == self.count

    async def consume_batches(self) -> None:
        async with self._ours.client.consumer(self._topics[_NATIVE], end="latest") as consumer:
            assert sum([len(batch) async for batch in consumer.batches()]) == self.count


async def failover(run: Run) -> Sequence[Result]:
    """Kill the leader under a producer and a consumer group with default settings."""
    async with kafka_cluster(run) as (ours, config):
        topic, series = await ours.target(), Series()
        assignments: list[object] = []
        with closing(Consumer(config | {"group.id": "bench", "auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe([topic], on_assign=lambda _, partitions: assignments.append(partitions))
            for number in range(_KILLS):
                await ours.settled()
                producer = Producer(config)  # one that has seen earlier kills backs off for up to 10 s
                for _ in range(_AFTER):
                    send(producer, topic)
                    assert consumer.poll(60) is not None
                await asyncio.sleep(number / _KILLS)  # librdkafka looks for lost leaders once a second
                leader, began_s = await ours.leader(), time.perf_counter()
                await ours.kill(leader)
                send(producer, topic)
                gap_s = time.perf_counter() - began_s
                series.add(Sample(gap_s * 1000, [gap_s]))
                assert consumer.poll(60) is not None
                ours.start(leader)
                await ours.nodes.serving(leader)
        what = f"from SIGKILL of the leader to the next acknowledged write, {_KILLS} times, default settings"
        figures = {"rebalances": len(assignments) - 1}
        return [
            run.result(
                "kafka-failover", "ms", "lower", {ours.name: series}, Sides(ours), what, figures=figures
            )
        ]


async def idle(run: Run) -> Sequence[Result]:
    """Measure the leader while consumers wait for records, each at its own partition."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    async with kafka_cluster(run) as (ours, config):
        topics = [await ours.target(_IDLE // _IDLE_GROUPS) for _ in range(_IDLE_GROUPS)]
        pid = ours.nodes[await ours.leader()].pid
        before_mb = machine.anonymous_mb(pid)
        with ExitStack() as stack:
            consumers = [
                stack.enter_context(closing(Consumer(config | {"group.id": topics[number % _IDLE_GROUPS]})))
                for number in range(_IDLE)
            ]
            for number, consumer in enumerate(consumers):
                consumer.subscribe([topics[number % _IDLE_GROUPS]])
            while any(len(each.assignment()) != 1 for each in consumers):
                for consumer in consumers:
                    consumer.poll(0)
                await asyncio.sleep(0.5)

            async def once() -> Sample:
                before_s = machine.cpu_s(pid)
                await asyncio.sleep(_IDLE_S)
                share = (machine.cpu_s(pid) - before_s) / _IDLE_S * 100
                for consumer in consumers:
                    consumer.poll(0)
                return Sample(share, figures={"more_mb": machine.anonymous_mb(pid) - before_mb})

            series = {ours.name: await run.repeat(once)}
            # Otherwise each close() starts a rebalance, in which the next one can hang (librdkafka #4884).
            for consumer in consumers:
                consumer.unsubscribe()
        what = f"{_IDLE:,} consumers in {_IDLE_GROUPS} groups, default settings; the leader's CPU time"
        return [run.result("kafka-idle-1000", "% of a core", "lower", series, Sides(ours), what)]
