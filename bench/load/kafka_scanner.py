"""A Kafka consumer that scans a partition repeatedly: `python -m bench.load.kafka_scanner JOB`.

JOB      {"config", "count"}: the client's configuration, and the number of records in the partition
order    {"topic", "seconds"}
answer   the records per second
"""

from __future__ import annotations

import json
import sys
import time
from contextlib import closing
from typing import Any, Final

from confluent_kafka import Consumer, TopicPartition

_SETTINGS: Final = {"group.id": "scan", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}


def _scan(job: dict[str, Any], topic: str, until_s: float) -> int:
    count = 0
    with closing(Consumer(job["config"] | _SETTINGS)) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        while count < job["count"] and time.monotonic() < until_s:
            count += len(consumer.consume(10_000, 0.05))
    return count


def _serve(job: dict[str, Any]) -> None:
    print("{}", flush=True)
    for order in map(json.loads, sys.stdin):
        until_s = time.monotonic() + order["seconds"]
        count = 0
        while time.monotonic() < until_s:
            count += _scan(job, order["topic"], until_s)
        print(count / order["seconds"], flush=True)


if __name__ == "__main__":
    _serve(json.loads(sys.argv[1]))
