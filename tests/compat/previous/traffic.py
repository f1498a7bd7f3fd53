"""A program that writes and reads numbered records until its stdin is closed.

    python traffic.py SERVERS NAME

It runs with either build, so it uses only the public API of the last release. It retries nothing itself, and
any error ends it. In the end it prints how many records it has written to each partition.
"""

from __future__ import annotations

import select
import sys

from quorumlog.client import Client

PARTITIONS = 2
ROUND = 10  # records in flight together, for each partition
WAIT_MS = 120_000


def topics_of(name: str) -> tuple[str, str]:
    """Return the topics of the idempotent producer, and of the transactions."""
    return f"{name}-sent", f"{name}-committed"


def main(servers: str, name: str) -> None:
    sent, committed = topics_of(name)
    with (
        Client(servers.split(","), request_timeout_ms=WAIT_MS) as client,
        client.producer() as producer,
        client.consumer(sent, group=name, auto_offset_reset="earliest") as consumer,
    ):
        count, seen = 0, set()
        while not select.select([sys.stdin], [], [], 0.01)[0]:
            places = [(each, offset) for each in range(PARTITIONS) for offset in range(count, count + ROUND)]
            pending = [producer.submit(sent, b"%d" % offset, partition=each) for each, offset in places]
            with client.transaction() as transaction:
                for each, offset in places:
                    transaction.send(committed, b"%d" % offset, partition=each)
            stored = [(each.result().partition, each.result().offset) for each in pending]
            assert stored == places, (stored, places)
            count += ROUND
            while len(seen) < count * PARTITIONS:  # a group delivers at least once
                record = consumer.getone()
                assert record.value == b"%d" % record.offset, record
                seen.add((record.partition, record.offset))
    print(count)


if __name__ == "__main__":
    main(*sys.argv[1:])
