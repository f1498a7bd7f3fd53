"""Finds all the records that were deleted before a group's member read them, so that one error names them.

A trim affects many partitions, but their fetches fail one at a time, each after the records that it had
buffered. An error for each would end a worker as many times. So at the first one, the member looks up where
all its partitions start, and delivers what it has buffered of the affected ones before it reports them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from quorumlog.client.base import errors
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.group.options import GroupOptions
from quorumlog.client.consumer.group.reading import GroupReading
from quorumlog.proto.service_pb2 import ListOffsetsRequest

_NAMED_MAX: Final = 10  # in a message; the error's `gaps` and the log have all


class Gap(NamedTuple):
    """Deleted offsets, in the order of the arguments of `on_gap`."""

    partition: TopicPartition
    first: int
    after: int


class GapSearch:
    """Knows the start offsets of a member's partitions, as of the oldest fetch error that is not reported."""

    def __init__(self, connection: Connection, reading: GroupReading) -> None:
        self._connection = connection
        self._reading = reading
        self._cause: errors.OffsetOutOfRange | None = None
        self._starts: dict[int, Sequence[int]] = {}  # by topic id

    def knows(self, cause: errors.OffsetOutOfRange) -> bool:
        """Return whether look_up() has run for this error."""
        return cause is self._cause

    async def look_up(self, cause: errors.OffsetOutOfRange, topics: Collection[str]) -> None:
        """Learn the topics' start offsets. If that fails, each further gap has its own error."""
        self._starts = {}
        if topics and not cause.is_lost:  # lost records do not move a partition's start
            names = sorted(topics)
            request = ListOffsetsRequest(topic=names[0], bounds_of=names, after=[cause.token])
            with suppress(errors.QuorumlogError):
                response = await self._connection.call(request, suggesting=False)
                self._starts = {each.topic_id: each.start_offsets for each in response.bounds}
        self._cause = cause

    def gaps(
        self, met: Mapping[TopicPartition, errors.OffsetOutOfRange], topic_ids: Mapping[TopicPartition, int]
    ) -> list[Gap]:
        """Return the gaps of the first error's kind, or none yet if buffered records precede one of them."""
        reading, is_lost = self._reading, next(iter(met.values())).is_lost
        ends = {partition: error.earliest for partition, error in met.items() if error.is_lost == is_lost}
        for partition, topic_id in topic_ids.items():
            starts = self._starts.get(topic_id, ())
            if partition in met or partition.partition >= len(starts):
                continue
            if reading.fetched(partition) < starts[partition.partition]:
                if reading.has_undelivered(partition):
                    return []
                ends[partition] = starts[partition.partition]
        return [Gap(each, reading.position(each), after) for each, after in ends.items()]


def gaps_error(
    options: GroupOptions, gaps: Sequence[Gap], cause: errors.OffsetOutOfRange
) -> errors.OffsetOutOfRange:
    """Return the error for the application. The first gap is that of `cause`, whose metadata it has."""
    others = [f"{own[0]}/{own[1]}: {start} to {end - 1}" for own, start, end in gaps[1:_NAMED_MAX]]
    if len(gaps) > _NAMED_MAX:
        others.append(f"ranges of {len(gaps) - _NAMED_MAX} more partitions")
    error = (errors.RecordLost if cause.is_lost else errors.RecordTrimmed)(
        options.describe_gap(*gaps[0]) + (f"; so were {', '.join(others)}" if others else ""),
        metadata={**cause.metadata, "topic": gaps[0].partition.topic, "first": str(gaps[0].first)},
        hint="the group now continues after them, so rebuild any state that needed them, such as a copy "
        "whose keys they may have deleted; to skip such records without an error, pass on_gap",
    )
    error.gaps = tuple(gaps)
    return error
