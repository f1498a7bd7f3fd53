"""Finds the offsets in a queue's topics without a job: markers, and removed, aborted or lost records.

No worker can acknowledge such an offset, so the leader marks it as done. Records that are deleted by
retention or a trim are not handled here: the state machine advances the queue's committed offset past them.
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from typing import Final

from quorumlog.node.base.decoding import longest_us, parse_batch
from quorumlog.node.machine.group.settled import Settled
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, Selection, TopicPartition
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import check_batch

logger = logging.getLogger(__name__)

_BATCHES_KEPT: Final = 32  # workers take a large batch in many small ranges: it is decoded once


def report_lost_jobs(queue: str, place: TopicPartition, lost: range) -> None:
    """Log that a queue passes a declared gap. The state machine adds that to the queue's events."""
    logger.warning("queue %s skips lost jobs: %s", queue, place.describe(lost))


class Gaps:
    """Reads batches to find the offsets that have no record."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._machine = raft_group.machine
        self._writes = raft_group.conversions.writes  # the leader writes that a gap is done
        self._deltas: dict[tuple[int, ...], Sequence[int]] = {}  # by place, base offset and checksum

    def are_possible(self, place: TopicPartition, first: int, end: int) -> bool:
        """Return whether some offsets in this range may have no record, without I/O."""
        hidden = self._machine.redactions.hidden(*place.key)
        return (
            bisect_left(hidden, first) < bisect_left(hidden, end)
            or place.key in self._machine.lost_records.gaps
            or place.topic.has_transactions
            or not self._reader.look_up_now(
                lambda: not self._machine.offset_indexes.is_archived(*place.key, first)
            )
        )

    async def find(self, queue: str, place: TopicPartition, first: int, end: int) -> Settled:
        """Return the offset ranges from `first` to `end` that have no record. The last may exceed `end`.

        Raises the errors of Reader, and BatchError.
        """
        gaps, offset = Settled(), first
        on_lost = partial(report_lost_jobs, queue)
        while offset < end:
            selected = await self._reader.select(place, offset, 1, Isolation.JOBS, on_lost=on_lost)
            row = selected.located[0][1] if selected.located else None
            if row is None or row.base_offset > offset:
                present = following = selected.gap_end if row is None else row.base_offset
            elif row.count == row.span:
                present, following = offset, row.next_offset
            else:
                deltas = await self._deltas_of(selected)
                position = bisect_left(deltas, offset - row.base_offset)
                present = row.base_offset + deltas[position] if position < len(deltas) else row.next_offset
                following = min(present + 1, row.next_offset)
            assert following > offset, f"a job's offset ({offset}) must be before the end of its partition"
            if present > offset:
                gaps.add((offset, present))
            offset = following
        hidden = self._machine.redactions.hidden(*place.key)
        for position in range(bisect_left(hidden, first), len(hidden)):
            if hidden[position] > gaps.done_until(end):
                break
            gaps.add((hidden[position], hidden[position] + 1))
        return gaps

    async def _deltas_of(self, selected: Selection) -> Sequence[int]:
        """Return the offsets of the records in the first selected batch, relative to its base offset."""
        row = selected.located[0][1]
        key = *selected.place.key, row.base_offset, row.body_crc
        if key not in self._deltas:
            deltas: Sequence[int] = ()
            for each in service_pb2.FetchResponse.FromString(await self._encoder.message(selected)).batches:
                if each.base_offset == row.base_offset:
                    check_batch(each.header, each.body)
                    async with self._writes.permit(longest_us(each.header, each.body)) as permit:
                        deltas = (await parse_batch(each.header, each.body, permit)).offset_deltas
            if len(self._deltas) >= _BATCHES_KEPT:
                del self._deltas[next(iter(self._deltas))]
            self._deltas[key] = list(deltas)  # a copy: it must not keep the batch in memory
        return self._deltas[key]
