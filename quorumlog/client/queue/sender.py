"""The producer side of a queue."""

from __future__ import annotations

import asyncio
import datetime as dt
import time
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import (
    HeadersArgument,
    delay_ms_of,
    duration_ms,
    header_pairs,
    topic_name,
)
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.connection.connection import Connection
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.client.queue.options import QueueOptions, apply_settings
from quorumlog.proto import service_pb2
from quorumlog.proto.delays import EXPIRES_HEADER, Delay


class JobSender:
    """Sends jobs to a queue, for immediate or delayed delivery."""

    def __init__(
        self,
        connection: Connection,
        options: QueueOptions,
        producer: Callable[[], AsyncProducer[bytes, bytes]],
    ) -> None:
        self._connection = connection
        self._options = options
        self._producer = producer
        self._opening = asyncio.Lock()
        self._opened: set[str] = set()  # topics

    async def send(
        self,
        value: Any,
        key: Any,
        headers: HeadersArgument,
        delay: str | dt.timedelta | None,
        at: dt.datetime | None,
        expires: str | dt.timedelta | None,
        topic: str | None,
    ) -> RecordMetadata:
        """Write a job to the queue, for delivery now, after `delay`, or at the time `at`."""
        topic, now_ms = self._topic(topic), time.time_ns() // 1_000_000
        delay_ms = delay_ms_of(delay, at, now_ms)
        pairs = header_pairs(headers) if headers else ()
        lifetime_ms = None if expires is None else delay_ms + duration_ms("expires", expires)
        producer = self._producer()
        if lifetime_ms is not None:
            pairs = (*pairs, (EXPIRES_HEADER, b"%d" % (now_ms + lifetime_ms)))
        if not delay_ms:
            return await producer.send(topic, value, key, pairs, timestamp_ms=now_ms)
        await self._open(topic)
        await self._connection.delays.check(topic, delay_ms)
        pairs = (*pairs, Delay(delay_ms, topic, self._options.group).header)
        record = producer._checks.record(value, key, pairs, None, now_ms)
        return await producer._intake.send(topic, record, delay_ms=delay_ms)

    def _topic(self, chosen: str | None) -> str:
        """Return the topic that a job is sent to. Raises UnknownOption."""
        names = self._options.topics
        if chosen is None:
            if len(names) != 1 or not isinstance(names[0], str) or "*" in names[0]:
                raise errors.UnknownOption("send: the queue has several topics or a pattern, so pass `topic`")
            return names[0]
        chosen = topic_name(chosen)
        if not any(
            fnmatchcase(chosen, each) if isinstance(each, str) else each.fullmatch(chosen) for each in names
        ):
            raise errors.UnknownOption(f"topic: {chosen} is not one of the queue's topics")
        return chosen

    async def _open(self, topic: str) -> None:
        """Before a topic's first delayed job, let the queue read it. Raises Unsupported."""
        async with self._opening:
            if topic in self._opened:
                return
            await self._connection.delays.require_timers("a delayed job")
            await self._connection.topics.partitions(topic, fresh=True)  # it exists
            join = self._options.join
            request = service_pb2.OpenDelaysRequest(
                group=self._options.group,
                settings=join.settings,
                dead_letters=join.dead_letters,
                in_own_topic=True,
                job_topic=topic,
            )
            await self._connection.write(request)
            await apply_settings(self._connection, self._options)
            self._opened.add(topic)
