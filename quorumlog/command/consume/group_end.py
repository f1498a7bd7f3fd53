"""Reads in a consumer group up to the current end of its topics, for `consume --group --exit`."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.records import RecordBatch
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.command.terminal.output import pluralize, print_info
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.delays import PREFIX

POLL_MS: Final = 200  # between commits, and between checks of the group's offsets
_QUIET_POLLS: Final = 25  # longer than a rebalance takes


async def end_offsets(client: AsyncClient, topics: Sequence[str]) -> dict[tuple[str, int], int]:
    """Return the end offset of each partition. A group's topic names may contain wildcards."""
    names = {each for each in topics if "*" not in each}
    if patterns := set(topics) - names:
        listed = [topic.name for topic in await client.list_topics() if not topic.name.startswith(PREFIX)]
        names.update(name for name in listed if any(fnmatchcase(name, each) for each in patterns))
    return {(name, number): end for name in names for number, end in (await client.end_offsets(name)).items()}


class GroupEnd:
    """Consumes in a group until the whole group has committed the given end offsets.

    Reaching the end of this consumer's assignment is not enough: a rebalance may bring more partitions, such
    as those of a member that has crashed.
    """

    def __init__(
        self, client: AsyncClient, consumer: AsyncConsumer, group: str, ends: dict[tuple[str, int], int]
    ) -> None:
        self._client = client
        self._consumer = consumer
        self._group = group
        self._ends = ends
        self._overrun: tuple[str, int, int] | None = None  # the first offset that was read but not returned

    async def getbatch(self, timeout_ms: int | None = None) -> RecordBatch | None:
        """Return the next batch, or None once the group reaches the end offsets or `timeout_ms` passes."""
        idle = Deadline.after(float("inf") if timeout_ms is None else timeout_ms / 1000)
        polls = 0
        while True:
            if self._overrun is not None:  # only now: the seek commits the records before it
                await self._consumer.pause(self._overrun[:2])
                await self._consumer.seek(*self._overrun)
                self._overrun = None
            batch = await self._consumer.getbatch(int(max(0, min(POLL_MS, idle.left_s * 1000))), merged=True)
            if batch is not None:
                count = bisect_left(batch.offsets, self._ends.get((batch.topic, batch.partition), 0))
                if count < len(batch):
                    self._overrun = batch.topic, batch.partition, batch.offsets[count]
                if count:
                    return _first(batch, count)
            elif idle.is_over or not (left := await self._unfinished()):
                return None
            elif (polls := polls + 1) == _QUIET_POLLS:
                hint = f"see quorumlog group describe {self._group}"
                print_info(
                    f"waiting for the group to reach the end of {pluralize(left, 'partition')}; {hint}"
                )

    async def _unfinished(self) -> int:
        """Count the partitions in which the group's committed offset is still below the end offset."""
        left = dict(self._ends)
        for each in (await self._client.describe_group(self._group)).partitions:
            place = each.topic, each.partition
            if place not in left:
                continue
            if each.stopped_at is not None:
                raise QuorumlogError(
                    f"group {self._group} has stopped in {each.topic}/{each.partition}, because its "
                    "next records were deleted",
                    hint="reset the group's offsets with quorumlog group seek",
                )
            if each.offset is not None and max(each.offset, each.start) >= min(left[place], each.end):
                del left[place]
        return len(left)


def _first(batch: RecordBatch, count: int) -> RecordBatch:
    origin = batch.topic, batch.partition, batch.base_offset, batch.append_time_ms, batch.columns
    return RecordBatch(*origin, batch.first, batch.first + count, batch.fence)
