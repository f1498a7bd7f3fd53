"""Refuses positions that are probably mistakes, for the calls that delete or skip records. No I/O.

The client and the CLI share these rules. A consumer accepts such positions, because reading loses nothing.
"""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, Literal, TypeAlias

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import InvalidRequest, UnknownOption
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.starts import Start, StartAt, parse_start
from quorumlog.proto import service_pb2

WaitingJobs: TypeAlias = Literal["keep", "drop"]

# The time may come from another host, such as a record's append time. `doctor` warns of a larger difference.
_CLOCK_SKEW_MS: Final = 1_000
_ALL: Final = '"latest" for all records'


def parse_position(position: Start, name: str) -> StartAt:
    """Parse the position up to which records are deleted or skipped. Raises UnknownOption."""
    if isinstance(position, dt.timedelta) and position < dt.timedelta():
        raise UnknownOption(
            f"{name}: an age cannot be negative, got {shown(position)}",
            hint='for 30 days ago, pass timedelta(days=30) or "-30d"',
        )
    where = parse_start(position, name=name)
    if where.append_time_ms is not None and is_naive(position):
        raise UnknownOption(
            f"{name}: the time {shown(position)} has no time zone",
            hint='pass datetime.now(UTC), text such as "2025-01-31T12:00Z", or an age such as "-30d"',
        )
    if where.append_time_ms is not None and is_in_future(where.append_time_ms):
        raise UnknownOption(
            f"{name}: the time {shown(position)} is in the future", hint=f"pass a past time, or {_ALL}"
        )
    return where


def is_naive(position: Start) -> bool:
    """Return whether a position is a datetime, or ISO 8601 text, without a time zone."""
    with suppress(ValueError):
        moment = dt.datetime.fromisoformat(position) if isinstance(position, str) else position
        return isinstance(moment, dt.datetime) and moment.utcoffset() is None
    return False


def is_in_future(time_ms: float) -> bool:
    """Return whether a time is further ahead than clocks differ."""
    return time_ms > time.time() * 1000 + _CLOCK_SKEW_MS


def check_offset(offset: int, ends: Mapping[TopicPartition, int], name: str, how_to_choose: str) -> None:
    """Raise InvalidRequest unless an offset can be meant for the partitions that have these end offsets.

    Offset 0 is the start of every partition. `how_to_choose` tells the caller how to name one partition.
    """
    if not offset or not ends:
        return
    place, end = max(ends.items(), key=lambda each: each[1])
    if offset > end:
        raise InvalidRequest(
            f"{name}: offset {offset} is past the end offset {end} of {place.topic}/{place.partition}",
            hint=f"a number is never a time: pass a time with its zone, or {_ALL}",
        )
    if len(ends) > 1:
        raise InvalidRequest(
            f"{name}: offset {offset} belongs to one partition, but would apply to {len(ends)}",
            hint=f"{how_to_choose}; or pass a time, -N to keep the last N records, or {_ALL}",
        )


def waiting_choice(waiting_jobs: WaitingJobs | None, *, skips_all: bool) -> service_pb2.WaitingChoice:
    """Return what a seek or a trim tells the leader about waiting jobs. Raises UnknownOption."""
    if waiting_jobs is None:
        return service_pb2.WAITING_REFUSE if skips_all else service_pb2.WAITING_UNSPECIFIED
    if waiting_jobs not in ("keep", "drop"):
        raise UnknownOption(f'waiting_jobs: expected "keep" or "drop", got {shown(waiting_jobs)}')
    return service_pb2.WAITING_KEEP if waiting_jobs == "keep" else service_pb2.WAITING_DROP
