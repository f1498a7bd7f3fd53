"""Replays of records that were written one at a time, and are still in the log's segments."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from confluent_kafka import Consumer, Producer, TopicPartition

from bench.cases.kafka import kafka_cluster, send
from bench.cases.writes import PAYLOAD
from bench.load.replays import REPLAYS
from bench.load.writers import writer
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Side

_RECORDS: Final = 20_000
_WHAT: Final = f"{_RECORDS:,} awaited records of 100 B, read from the start by one consumer"


async def replay(run: Run) -> Sequence[Result]:
    """Measure a replay beside the peers."""
    async with run.sides("nats", "postgres", "valkey") as sides:
        targets = {side.name: await _filled(side) for side in sides}
        series = await run.alternate(sides, lambda side: _replayed(side, targets[side.name]))
        return [run.result("replay-singles", "records/s", "higher", series, sides, _WHAT)]


async def kafka(run: Run) -> Sequence[Result]:
    """Measure confluent-kafka and the native client as readers of what each of them wrote."""
    async with kafka_cluster(run) as (ours, config):
        native, foreign = await _filled(ours), await ours.target()
        producer = Producer(config | {"enable.idempotence": True, "linger.ms": 0})
        await asyncio.to_thread(lambda: [send(producer, foreign) for _ in range(_RECORDS)])
        results = []
        for case, topic, by in (
            ("kafka-replay-native", native, "the native client"),
            ("kafka-replay", foreign, "confluent-kafka"),
        ):
            by_kafka = partial(asyncio.to_thread, _consumed, config, topic)
            series = await run.in_turn(
                {ours.name: by_kafka, "native reader": partial(_replayed, ours, topic)}
            )
            what = f"{_WHAT}; written by {by}, read by confluent-kafka, from its first record on"
            results.append(run.result(case, "records/s", "higher", series, Sides(ours), what))
        return results


async def _filled(side: Side) -> str:
    target = await side.target()
    async with writer(side.kind, await side.addresses(), target) as write:
        for _ in range(_RECORDS):
            await write(PAYLOAD)
    return target


async def _replayed(side: Side, target: str) -> Sample:
    return Sample(_RECORDS / await REPLAYS[side.kind](await side.addresses(), target, _RECORDS))


def _consumed(config: dict[str, Any], topic: str) -> Sample:
    consumer = Consumer(config | {"group.id": "bench", "enable.auto.commit": False})
    try:
        consumer.assign([TopicPartition(topic, 0, 0)])
        left = _RECORDS - len(consumer.consume(1))  # librdkafka connects in the background
        began_s = time.perf_counter()
        while left:
            left -= len(consumer.consume(min(left, 1_000)))
        return Sample((_RECORDS - 1) / (time.perf_counter() - began_s))
    finally:
        consumer.close()
