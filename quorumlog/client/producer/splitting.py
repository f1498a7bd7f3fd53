"""Moves the records of a mixed batch into their partitions' batches, as if each had been added there."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import accumulate, groupby

from quorumlog.client.connection.layout import PartitionCount, Slot
from quorumlog.client.producer.batch import Batch, Columns
from quorumlog.client.producer.mixed import Rows, SplitRun
from quorumlog.client.producer.stream import PartitionStream


@dataclass(slots=True)
class Splitter:
    """Splits one mixed batch. `open_batch` gets a stream, a partition, and when a record was accepted."""

    rows: Rows
    number: int  # of the mixed batch
    open_batch: Callable[[PartitionStream, Slot, float], Batch]
    _has_headers: bool = False
    _has_one_destination: bool = False

    def __post_init__(self) -> None:
        self._has_headers = any(self.rows.headers)
        self._has_one_destination = len(set(map(id, self.rows.destinations))) == 1

    def move(self, positions: list[int], stream: PartitionStream) -> Iterator[SplitRun]:
        """Append the records at these positions to their partition's batches."""
        if self._has_one_destination:
            yield from self._move_alike(positions, stream)
            return
        # Equal destinations can differ in whether the user has named the partition.
        for _, alike in groupby(positions, lambda at: id(self.rows.destinations[at])):
            yield from self._move_alike(list(alike), stream)

    def _move_alike(self, positions: list[int], stream: PartitionStream) -> Iterator[SplitRun]:
        rows, first = self.rows, 0
        slot = rows.destinations[positions[0]]
        if isinstance(slot, PartitionCount):
            slot = slot.chosen[stream.partition]
        ends = list(accumulate([rows.sizes[at] for at in positions], initial=0))
        while first < len(positions):
            batch = stream.open
            # A span belongs to the records that its batch was sampled for.
            if (
                batch is None
                or batch.span is not None
                or not batch.accepts(slot, rows.sizes[positions[first]])
            ):
                batch = self.open_batch(stream, slot, rows.accepted_s[positions[first]])
                batch.number = self.number  # a newer mixed batch may exist already
            end = max(first + 1, bisect_right(ends, ends[first] + batch.free_bytes) - 1)
            run = SplitRun(batch, batch.count, positions[first:end])
            self._copy(run, ends[end] - ends[first])
            yield run
            first = end

    def _copy(self, run: SplitRun, size: int) -> None:
        _, _, values, keys, headers, stamps, _, _ = self.rows
        positions = run.positions
        columns = Columns(
            [values[at] for at in positions],
            [keys[at] for at in positions],
            [stamps[at] for at in positions],
            size,
            [headers[at] for at in positions] if self._has_headers else (),
        )
        run.batch.extend(columns)
