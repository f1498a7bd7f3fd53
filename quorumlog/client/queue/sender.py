"""The producer side of a queue."""

from __future__ import annotations

import asyncio
import datetime as dt
import time
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any, Final

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import (
    Headers,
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
from quorumlog.proto.delays import EXPIRES_HEADER, PREFIX, TOPIC_HEADER, Delay, lane_of

_VALID_MS: Final = 10_000  # by the wall clock, so that a suspended machine asks again, too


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
        self._hidden = PREFIX  # the topic for delayed jobs, once the leader has said it; "": their own
        self._opening = asyncio.Lock()
        self._opened_ms = -_VALID_MS  # by the wall clock
        self._clock_offset_ms = 0.0  # the cluster's time less the monotonic clock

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
        if delay_ms and await self._hidden_topic(topic):
            return await self._send_hidden(topic, value, key, pairs, delay_ms, lifetime_ms)
        if lifetime_ms is not None:
            pairs = (*pairs, (EXPIRES_HEADER, b"%d" % (now_ms + lifetime_ms)))
        if not delay_ms:
            return await producer.send(topic, value, key, pairs, timestamp_ms=now_ms)
        await self._connection.delays.check(topic, delay_ms)
        pairs = (*pairs, Delay(delay_ms, topic, self._options.group).header)
        record = producer._checks.record(value, key, pairs, None, now_ms)
        return await producer._intake.send(topic, record, delay_ms=delay_ms)

    async def _send_hidden(
        self, topic: str, value: Any, key: Any, headers: Headers, delay_ms: int, lifetime_ms: int | None
    ) -> RecordMetadata:
        """Send a delayed job below feature level 8, where it waits in the queue's hidden topic."""
        if lifetime_ms is not None:  # see is_expired()
            until_ms = int(self._clock_offset_ms + time.monotonic() * 1000) + lifetime_ms
            headers = (*headers, (EXPIRES_HEADER, b"%d" % until_ms))
        producer, headers = self._producer(), (*headers, (TOPIC_HEADER, topic.encode()))
        record = producer._checks.record(value, key, headers, lane_of(delay_ms), None)
        try:
            return await producer._intake.send(self._hidden, record, delay_ms=delay_ms)
        except errors.UnknownTopic:  # the queue was deleted: this job makes another one
            await self._open(topic, in_own_topic=False)
            return await producer._intake.send(self._hidden, record, delay_ms=delay_ms)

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

    async def _hidden_topic(self, topic: str) -> str:
        """Return the topic in which delayed jobs wait, or "" if they stay in their own."""
        async with self._opening:
            if self._hidden and abs(time.time_ns() // 1_000_000 - self._opened_ms) > _VALID_MS:
                await self._open(topic, in_own_topic=True)
            return self._hidden

    async def _open(self, topic: str, *, in_own_topic: bool) -> None:
        """Create the queue if it is missing. Ask where its delayed jobs wait, and for the cluster's time."""
        await self._connection.topics.partitions(topic, fresh=True)  # it exists
        join = self._options.join
        request = service_pb2.OpenDelaysRequest(
            group=self._options.group,
            settings=join.settings,
            dead_letters=join.dead_letters,
            in_own_topic=in_own_topic,
        )
        response = await self._connection.write(request)
        if response.topic != self._hidden:
            await apply_settings(self._connection, self._options)
        self._hidden, self._opened_ms = response.topic, time.time_ns() // 1_000_000
        self._clock_offset_ms = (response.time_ms or self._opened_ms) - time.monotonic() * 1000
