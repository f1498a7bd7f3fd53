"""One endless program for each kind of client. After each step, it yields the argument of Probe.advance()."""

from __future__ import annotations

import asyncio
import itertools
import logging
import re
import subprocess
import sys
import time
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from quorumlog.client import OutcomeUnknown
from tests.system.sick_nodes.probe import Probe

FEED = "feed"  # the topic whose values count up, all with one key
KEY = b"count"
OUTPUT = "output"
MARKER = "marker-"  # the prefix of the topics and groups whose names count up
INTERVAL_S = 0.5
# As the Kafka reference recommends. By default, librdkafka waits for a frozen node for over a minute.
_KAFKA_TIMEOUTS = {"socket.timeout.ms": 3000, "topic.metadata.refresh.interval.ms": 3000}

Steps = AsyncGenerator[int | None, None]


async def producer(probe: Probe, client: Any) -> Steps:
    async with probe.opened(client.producer()) as opened:
        while True:
            await probe.call(opened.send, OUTPUT, b"value")
            yield None
            await asyncio.sleep(INTERVAL_S)


async def consumer(probe: Probe, client: Any, group: str | None = None) -> Steps:
    async with probe.opened(client.consumer(FEED, group=group)) as opened:
        while True:
            if records := await probe.call(opened.getmany):
                if group:
                    await probe.call(opened.commit)
                yield int(records[-1].value)


def group(probe: Probe, client: Any) -> Steps:
    return consumer(probe, client, probe.name)


async def queue(probe: Probe, client: Any) -> Steps:
    async with probe.opened(client.queue(FEED, group=probe.name, start="latest")) as opened:
        while True:
            job = await probe.call(opened.next_job)
            await probe.call(job.ack)
            yield int(job.value)


async def table(probe: Probe, client: Any) -> Steps:
    began_s = time.monotonic()
    async with probe.opened(client.table(FEED)) as opened:
        probe.check_fresh("table load", probe.records, int(await probe.call(opened.get, KEY)) + 1, began_s)
        last = None
        while True:
            if (number := int(await probe.call(opened.get, KEY))) != last:
                yield (last := number)
            await asyncio.sleep(INTERVAL_S / 2)


async def processor(probe: Probe, client: Any) -> Steps:
    async with probe.opened(client.processor(FEED, group=probe.name)) as opened:
        while True:
            batch = await probe.call(opened.next_batch)
            numbers = [int(record.value) for record in batch]
            batch.send(OUTPUT, b"result")
            try:
                yield numbers[0]  # it advances only if the previous batch was committed
            except BaseException:
                opened.drop()
                raise


async def latest(probe: Probe, client: Any) -> Steps:
    """Reads that stop at the current end: a bounded consumer, and a table load."""
    while True:
        began_s, count = time.monotonic(), 0
        async with probe.opened(client.consumer(FEED, start=-3, end="latest")) as opened:
            while not opened.finished:
                for record in await probe.call(opened.getmany):
                    count = int(record.value) + 1
        probe.check_fresh('end="latest"', probe.records, count, began_s)
        yield None
        await asyncio.sleep(INTERVAL_S)
        began_s = time.monotonic()
        async with probe.opened(client.table(FEED)) as opened:
            count = int(await probe.call(opened.get, KEY)) + 1
        probe.check_fresh("table load", probe.records, count, began_s)
        yield None
        await asyncio.sleep(INTERVAL_S)


async def listing(probe: Probe, client: Any) -> Steps:
    """It never writes, because read-your-writes would hide a stale node."""
    while True:
        began_s = time.monotonic()
        offsets = await probe.call(client.end_offsets, FEED)
        probe.check_fresh("end_offsets", probe.records, offsets[0], began_s)
        # A marker's group is created before its topic, so there are never fewer groups than topics.
        topics = _markers(await probe.call(client.list_topics))
        groups = _markers(await probe.call(client.list_groups))
        probe.check_fresh("list_topics", probe.names, topics, began_s)
        probe.check_fresh("list_groups", probe.names, min(topics, groups), began_s)
        yield None
        await asyncio.sleep(INTERVAL_S)


async def admin(probe: Probe, client: Any) -> Steps:
    while True:
        with suppress(OutcomeUnknown):  # documented for a write in flight when the leader changes
            await probe.call(client.commit_offsets, probe.name, {(FEED, 0): 0})
            yield None
            await probe.call(client.members)
            yield None
        await asyncio.sleep(INTERVAL_S)


async def cli(probe: Probe, _client: Any) -> Steps:
    while True:
        began_s = time.monotonic()
        printed = await probe.call(_command, probe.servers, "consume", FEED, "-e")
        probe.check_fresh("consume -e", probe.records, len(printed.split()), began_s)
        yield None
        began_s = time.monotonic()
        printed = await probe.call(_command, probe.servers, "group", "ls")
        probe.check_fresh("group ls", probe.names, _markers(printed), began_s)
        yield None
        await probe.call(_command, probe.servers, "produce", OUTPUT)
        yield None


async def kafka(probe: Probe, _client: Any) -> Steps:
    """librdkafka aborts one transaction and commits one. A read_committed consumer gets only the second."""
    topic = probe.name  # the producer creates it
    config = {"bootstrap.servers": probe.kafka_servers, "logger": logging.getLogger(probe.name)}
    config |= _KAFKA_TIMEOUTS
    writer = Producer(config | {"transactional.id": probe.name})
    reader = Consumer(config | {"group.id": probe.name, "enable.auto.commit": False})

    def transact(value: bytes, end: Any) -> None:
        writer.begin_transaction()
        writer.produce(topic, value, partition=0)
        writer.flush()
        end()

    try:
        await probe.call(writer.init_transactions)
        await probe.call(writer.list_topics, topic)
        reader.assign([TopicPartition(topic, 0, 0)])
        for number in itertools.count():
            await probe.call(transact, b"aborted", writer.abort_transaction)
            await probe.call(transact, b"%d" % number, writer.commit_transaction)
            if (message := await probe.call(reader.poll)).error():
                raise KafkaException(message.error())
            if message.value() != b"%d" % number:
                probe.fail("wrong record", f"expected {number}, got {message.value()!r}")
            yield None
            await asyncio.sleep(INTERVAL_S)
    finally:
        await probe.call(reader.close)


def _markers(listed: object) -> int:
    return len(set(re.findall(rf"{MARKER}\d+", str(listed))))


def _command(servers: str, *words: str) -> str:
    command = [str(Path(sys.executable).with_name("quorumlog")), *words, "-s", servers]
    done = subprocess.run(command, input="value\n", capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(words)} exited with {done.returncode}: {done.stderr}"
    return done.stdout


PROGRAMS = {
    each.__name__: each
    for each in (producer, consumer, group, queue, table, processor, latest, listing, admin, cli, kafka)
}
STREAMING = ("consumer", "group", "table", "processor")  # each keeps a stream to a replica of its choice
