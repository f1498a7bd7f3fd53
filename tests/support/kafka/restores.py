"""Writes and CLI calls for tests that restore Kafka's data."""

from __future__ import annotations

import asyncio

from tests.support.command.running import run


def cli(*words):
    done = asyncio.run(run(None, *map(str, words)))
    assert done.code == 0, done.err


def send(client, prefix, count):
    values = [b"%s-%d" % (prefix, number) for number in range(count)]
    with client.producer() as producer:
        producer.send_many("t", values)
    return values
