"""LogOrder: selects the pages of a whole-topic stream as a fetch stream does, in windows of the log."""

from __future__ import annotations

from typing import Final

from quorumlog.node.reading.backlog import Backlog, Limits, Position, Turn
from quorumlog.node.reading.selection import DEFAULT_BYTES, Selection
from quorumlog.node.service.topic_read import Reads, TopicRead

_BATCH_BYTES: Final = 16  # bounds the number of batches; a page is usually full of records before that


class LogOrder:
    """The backlog of one stream. The read's offsets remain its only position, so any page may end early."""

    def __init__(self, reads: Reads, read: TopicRead) -> None:
        self._reads = reads
        self._reader = reads.raft_group.reader
        self._read = read
        self._backlog = Backlog(self._reader, waits=True)
        self._positions: dict[int, Position] = {}  # of the partitions with unread batches
        self._is_first = True  # any partition that gets a position later was caught up
        self._counted = 0  # its part of `Reads.stream_partitions`

    def reserve(self) -> bool:
        """Return whether the node has memory for the positions, which `select` needs.

        This stream can do without them and a fetch stream cannot, so half of the limit is left to those.
        """
        reads, more = self._reads, len(self._read.offsets) - self._counted
        if more and reads.stream_partitions + more > reads.stream_partitions_max // 2:
            self.release()
            return False
        self._counted += more
        reads.stream_partitions += more
        return True

    def release(self) -> None:
        """Drop the positions. Call it when the stream has caught up, and when it ends."""
        if self._counted:
            self._reads.stream_partitions -= self._counted
            self._backlog, self._positions, self._counted = Backlog(self._reader, waits=True), {}, 0

    async def select(self, max_records: int) -> list[Selection]:
        """Return the batches for a page of up to `max_records`. Raises as Reader.select does."""
        self._refresh()
        size = min(2 * DEFAULT_BYTES, self._read.call.share())  # a window fills about half of its limit
        turn = await self._backlog.next_turn(Limits(size, min(size, DEFAULT_BYTES), _BATCH_BYTES, 0))
        for error in turn.failed.values():
            raise error
        chosen = []
        for selected in self._selections(turn):
            if max_records > 0:
                chosen.append(selected.first_records(max_records))
                max_records -= chosen[-1].records
        return chosen

    def _refresh(self) -> None:
        read, unread = self._read, dict.fromkeys(self._read.unread())
        for number in self._positions.keys() - unread.keys():
            self._backlog.discard(self._positions.pop(number))
        for number in unread:
            if (position := self._positions.get(number)) is None:
                position = self._positions[number] = Position(read.place(number), 0, is_new=self._is_first)
            position.offset, position.end = read.offsets[number], read.end_of(number)
            self._backlog.add(position)
        self._is_first = False

    def _selections(self, turn: Turn) -> list[Selection]:
        selection_of = self._reader.selection_of
        runs = [
            selection_of(each.position.place, each.position.offset, turn.base, each.rows)
            for each in turn.runs
        ]
        return [*turn.alone.values(), *runs]
