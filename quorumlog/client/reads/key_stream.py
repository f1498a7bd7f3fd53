"""Follows a key with Records/ConsumeStream, on another replica after each failure."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from quorumlog.client.base import errors
from quorumlog.client.base.retries import Backoff
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream, lost
from quorumlog.client.consumer.fetching.attempts import noting_failures
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from quorumlog.client.reads.key_paging import KeyRead
from quorumlog.client.reads.reader import (
    unless_undecodable,
    why_key_missed_deletes,
    why_key_out_of_range,
)
from quorumlog.proto.records_private_pb2 import ConsumeRecordsResponse


class _Opened(NamedTuple):
    stream: ResponseStream
    target: Target
    first: ConsumeRecordsResponse


async def follow_key(
    connection: Connection, from_node: str | None, next_read: Callable[[], KeyRead]
) -> AsyncGenerator[ConsumeRecordsResponse, None]:
    """Yield responses without end. `next_read` has the position after the last one, for a new stream.

    Only the opening of a stream raises. An error that ends a stream and persists also refuses the next one.
    """
    choice = ReplicaChoice(connection, from_node)
    failures = 0  # streams in a row that had nothing but their first response
    while True:
        streams: list[ResponseStream] = []  # several, if a node was silent at first
        try:
            deadline = connection.deadline()
            attempt = partial(choice.read, partial(_open, connection, next_read(), streams), deadline)
            in_turn = partial(connection.key_turns.run, from_node, attempt, deadline)
            stream, target, first = await connection.retrying(in_turn, deadline, choice.failed)
            for other in streams:
                if other is not stream:
                    other.cancel()
            yield first
            with (
                suppress(errors.QuorumlogError),
                noting_failures(connection, target),
                choice.watching(stream, target),
            ):
                while not stream.is_superseded() and (response := await stream.read()) is not None:
                    failures = 0
                    yield response
        finally:
            for each in streams:
                each.cancel()
        choice.failed()
        failures += 1
        await asyncio.sleep(Backoff().pause_s(failures, connection.random))


async def _open(
    connection: Connection, read: KeyRead, streams: list[ResponseStream], target: Target
) -> _Opened:
    """Open a stream, add it to `streams`, and wait for its first response, which a node sends at once."""
    try:
        with noting_failures(connection, target):
            streams.append(stream := connection.open_records(target, read.request(connection.session)))
            async with asyncio.timeout(connection.options.attempt_timeout_ms / 1000):
                first = await stream.read()
            if first is None:
                raise lost(target.address, "the node closed the stream")
    except errors.DataDamaged as error:
        raise unless_undecodable(error, read) from None
    except errors.OffsetOutOfRange as error:
        raise why_key_out_of_range(error, read) from None
    except errors.DeletesMissed as error:
        raise why_key_missed_deletes(error, read) from None
    connection.record_success(target)
    return _Opened(stream, target, first)
