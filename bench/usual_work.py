"""The usual work of a client, timed: run by bench/compare.py with the code of one commit.

    python usual_work.py ADDRESSES KAFKA-ADDRESSES

Each line of stdin names a case, and each line of stdout its rate per second. The first line of stdout
names the cases that this commit can run. KAFKA-ADDRESSES is empty for a commit without a Kafka listener.
It uses only the public API of the client, so that it runs on old and new commits alike.
"""

from __future__ import annotations

import asyncio
import random
import statistics
import sys
import tempfile
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any

import uvloop

import quorumlog
from quorumlog.client import AsyncClient, AsyncConsumer, AsyncProducer

VALUE = bytes(100)
AWAITED = 200
CONCURRENT, SENDS_EACH = 64, 20
KEYED_EACH = 280
PIPELINED = 200_000
SINGLY = 20_000
JOBS, WORKERS = 10_000, 64
PROCESSED = 50_000


class UsualWork:
    """The cases by name; each returns how many records it handled since `began_s`.

    A member of a group starts the clock again at its first record: before that it waits for the leader.
    """

    def __init__(self, client: AsyncClient, producer: AsyncProducer[bytes, bytes]) -> None:
        self._client = client
        self._producer = producer
        self.cases: dict[str, Callable[[], Awaitable[int]]] = {
            "awaited": self._awaited,
            "concurrent": self._concurrent,
            "pipelined": self._pipelined,
            "submitted": self._submitted,
            "consume": self._consume,
        }
        in_groups = {  # with the method that a commit needs for the case
            "group": (self._group, "describe_group"),
            "queue": (self._queue, "queue"),
            "processor": (self._processor, "processor"),
            "process": (self._process, "process"),
        }
        self.cases |= {name: case for name, (case, method) in in_groups.items() if hasattr(client, method)}
        if hasattr(quorumlog, "open_async"):
            self.cases["embedded"] = self._embedded
        self.began_s = 0.0

    async def _awaited(self) -> int:
        for _ in range(AWAITED):
            await self._producer.send("single", VALUE)
        return AWAITED

    async def _embedded(self) -> int:
        """Append to an embedded log, one record at a time. The rate is the inverse of the median latency."""
        times_s = []
        with tempfile.TemporaryDirectory() as directory:
            async with quorumlog.open_async(directory) as log, log.producer() as producer:
                await log.ensure_topic("single")
                for _ in range(5 * AWAITED):
                    began_s = time.perf_counter()
                    await producer.send("single", VALUE)
                    times_s.append(time.perf_counter() - began_s)
        self.began_s = time.perf_counter() - statistics.median(times_s) * len(times_s)
        return len(times_s)

    async def _concurrent(self) -> int:
        async def one() -> None:
            for _ in range(SENDS_EACH):
                await self._producer.send("single", VALUE)

        await asyncio.gather(*(one() for _ in range(CONCURRENT)))
        return CONCURRENT * SENDS_EACH

    async def _pipelined(self) -> int:
        await self._producer.send_many("bulk", [VALUE] * PIPELINED)
        return PIPELINED

    async def _submitted(self) -> int:
        for _ in range(SINGLY):
            await self._producer.submit("single", VALUE, key=b"k")
        await self._producer.flush()
        return SINGLY

    async def _consume(self) -> int:
        count = 0
        async with self._client.consumer("consumed", end="latest") as consumer:
            async for _ in consumer:
                count += 1
        return count

    async def _group(self) -> int:
        count = 0
        consumer: AsyncConsumer[bytes, bytes] = self._client.consumer("consumed", group=_new_group())
        async with consumer:  # with the automatic commit
            await consumer.getone()
            self.began_s = time.perf_counter()
            async for _ in consumer:
                count += 1
                if count == PIPELINED - 1:
                    break
        return count

    async def _queue(self) -> int:
        count = 0

        async def handle(_job: object) -> None:
            nonlocal count
            count += 1
            if count == 1:
                self.began_s = time.perf_counter()
            elif count == JOBS:
                await queue.close()

        queue: Any = self._client.queue("consumed", group=_new_group(), concurrency=WORKERS)
        async with queue:
            await queue.run(handle)
        return count

    async def _processor(self) -> int:
        count = 0
        processor: Any = self._client.processor("consumed", group=_new_group())
        async with processor:
            async for batch in processor:  # this commits the previous batch
                if count >= PROCESSED:
                    break
                if not count:
                    self.began_s = time.perf_counter()
                for record in batch:
                    batch.send("bulk", record.value)
                count += len(batch)
        return count

    async def _process(self) -> int:
        count = 0

        async def handle(record: Any, results: Any) -> None:
            nonlocal count
            results.send("bulk", record.value)
            count += 1
            if count == 1:
                self.began_s = time.perf_counter()
            elif count == PROCESSED:
                processing.cancel()

        processing = asyncio.create_task(self._client.process("consumed", group=_new_group(), handler=handle))
        with suppress(asyncio.CancelledError):
            await processing
        return count


class KeyedWork:
    """Cases for records with random keys over many partitions. Each writes its topics on its first run."""

    def __init__(self, client: AsyncClient, producer: AsyncProducer[bytes, bytes], work: UsualWork) -> None:
        self._client, self._producer, self._work = client, producer, work
        self._written: set[str] = set()
        self.cases: dict[str, Callable[[], Awaitable[int]]] = {}
        for count in 1, 100, 1000:
            self.cases[f"keyed-replay-{count}"] = partial(self._replay, [f"keyed-{count}"], count, KEYED_EACH)
            self.cases[f"keyed-first-{count}"] = partial(self._replay, [f"few-{count}"], count, 1)
            self.cases[f"keyed-send-{count}"] = partial(self._send, f"send-{count}", count)
            self.cases[f"keyed-tail-{count}"] = partial(self._tail, f"tail-{count}", count)
        topics = [f"topics-{number}" for number in range(100)]
        self.cases["keyed-topics-100"] = partial(self._replay, topics, 1, KEYED_EACH)

    async def _write(self, topics: list[str], sends_each: int) -> None:
        async def one() -> None:
            for _ in range(sends_each):
                await self._producer.send(random.choice(topics), VALUE, key=random.randbytes(8))

        await asyncio.gather(*(one() for _ in range(CONCURRENT)))

    async def _send(self, topic: str, partitions: int) -> int:
        await self._client.ensure_topic(topic, partitions)
        self._work.began_s = time.perf_counter()
        await self._write([topic], SENDS_EACH)
        return CONCURRENT * SENDS_EACH

    async def _replay(self, topics: list[str], partitions: int, sends_each: int) -> int:
        if topics[0] not in self._written:
            self._written.add(topics[0])
            for topic in topics:
                await self._client.ensure_topic(topic, partitions)
            await self._write(topics, sends_each)
        self._work.began_s, count = time.perf_counter(), 0
        async with self._client.consumer(*topics, end="latest") as consumer:
            async for _ in consumer:
                count += 1
        return count

    async def _tail(self, topic: str, partitions: int) -> int:
        """Write with 64 coroutines while a consumer follows."""
        await self._client.ensure_topic(topic, partitions)
        async with self._client.consumer(topic, start="latest") as consumer:
            await self._write([topic], 1)
            for _ in range(CONCURRENT):
                await consumer.getone()
            self._work.began_s = time.perf_counter()
            writing = asyncio.create_task(self._write([topic], SENDS_EACH))
            for _ in range(CONCURRENT * SENDS_EACH):
                await consumer.getone()
            await writing
            elapsed_s = time.perf_counter() - self._work.began_s
        self._work.began_s = time.perf_counter() - elapsed_s  # without the close
        return CONCURRENT * SENDS_EACH


class KafkaWork:
    """Cases for confluent-kafka without transactions: idempotent writes, and its default `read_committed`."""

    def __init__(self, addresses: str, work: UsualWork) -> None:
        import confluent_kafka  # installed only for commits with a Kafka listener

        self._kafka, self._work = confluent_kafka, work
        self._config: dict[str, Any] = {"bootstrap.servers": addresses, "log_level": 0}
        self._single = confluent_kafka.Producer(self._config | {"enable.idempotence": True, "linger.ms": 0})
        self._bulk = confluent_kafka.Producer(
            self._config | {"enable.idempotence": True, "queue.buffering.max.messages": 0}
        )
        self._produce_many("kafka-consumed")
        self.cases: dict[str, Callable[[], Awaitable[int]]] = {
            "kafka-awaited": self._awaited,
            "kafka-pipelined": self._pipelined,
            "kafka-consume": self._consume,
            "kafka-tail": self._tail,
        }

    async def _awaited(self) -> int:
        for _ in range(AWAITED):
            self._send("single")
        return AWAITED

    async def _pipelined(self) -> int:
        self._produce_many("bulk")
        return PIPELINED

    async def _consume(self) -> int:
        with closing(self._consumer("kafka-consumed", 0)) as consumer:
            assert consumer.poll(60) is not None
            self._work.began_s, left = time.perf_counter(), PIPELINED - 1
            while left:
                messages = consumer.consume(min(left, 10_000), 60)
                assert messages, f"{left} records are missing"
                left -= len(messages)
            elapsed_s = time.perf_counter() - self._work.began_s
        self._work.began_s = time.perf_counter() - elapsed_s  # without the close
        return PIPELINED - 1

    async def _tail(self) -> int:
        """Write one record and wait until a consumer has it: one Produce and one Fetch request each."""
        with closing(self._consumer("single", self._send("single"))) as consumer:
            assert consumer.poll(60) is not None
            self._work.began_s = time.perf_counter()
            for _ in range(AWAITED):
                self._send("single")
                assert consumer.poll(60) is not None
            elapsed_s = time.perf_counter() - self._work.began_s
        self._work.began_s = time.perf_counter() - elapsed_s
        return AWAITED

    def _send(self, topic: str) -> int:
        """Write one record, and return its offset."""
        delivered: list[Any] = []
        self._single.produce(topic, VALUE, on_delivery=lambda _, message: delivered.append(message))
        while not delivered:
            self._single.poll(1)
        assert delivered[0].error() is None, delivered[0].error()
        return int(delivered[0].offset())

    def _produce_many(self, topic: str) -> None:
        assert self._bulk.produce_batch(topic, [{"value": VALUE}] * PIPELINED, partition=0) == PIPELINED
        assert self._bulk.flush(60) == 0

    def _consumer(self, topic: str, offset: int) -> Any:
        # By default it pauses for a second whenever it has prefetched 100,000 records.
        settings = {"group.id": "none", "enable.auto.commit": False, "queued.min.messages": 2 * PIPELINED}
        consumer = self._kafka.Consumer(self._config | settings)
        consumer.assign([self._kafka.TopicPartition(topic, 0, offset)])
        return consumer


def _new_group() -> str:
    return uuid.uuid4().hex


async def main(addresses: str, kafka_addresses: str) -> None:
    """Serve until stdin ends."""
    async with AsyncClient(addresses) as client:
        for topic in ("single", "bulk", "consumed", "kafka-consumed"):
            await client.ensure_topic(topic)
        async with client.producer() as producer:
            await producer.send_many("consumed", [VALUE] * PIPELINED)
            work = UsualWork(client, producer)
            work.cases |= KeyedWork(client, producer, work).cases
            if kafka_addresses:
                work.cases |= KafkaWork(kafka_addresses, work).cases
            print(" ".join(work.cases), flush=True)
            while line := await asyncio.to_thread(sys.stdin.readline):
                work.began_s = time.perf_counter()
                count = await work.cases[line.strip()]()
                print(count / (time.perf_counter() - work.began_s), flush=True)


if __name__ == "__main__":
    uvloop.run(main(*sys.argv[1:]))
