"""FrameWrite: one call of send_frame()."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol, TypeAlias, get_args

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import shown
from quorumlog.client.base.callback_lock import is_user_code
from quorumlog.client.base.metadata import BatchMetadata
from quorumlog.client.base.off_loop import in_thread, off_loop
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.layout import PartitionCount
from quorumlog.client.producer.batch import Batch, Columns
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.deliveries import Delivery, batch_outcome, ended
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.client.serializers import JsonSerializer
from quorumlog.proto import extras
from quorumlog.proto.protocol import MIB, TRACE_BYTES_MAX

if TYPE_CHECKING:
    from quorumlog.client.producer.frame.chunks import Chunk

Binary: TypeAlias = Literal["refuse", "base64"]

_CHUNK_BYTES: Final = 4 * MIB  # enough that Arrow's cost per call does not count


class Frame(Protocol):
    """A table that exports an Arrow stream, as those of pandas, Polars, pyarrow and DuckDB do."""

    def __arrow_c_stream__(self) -> object: ...


@dataclass(slots=True)
class FrameWrite:
    """Buffers a frame's chunks, and collects their acknowledgements. It stops at the first failure."""

    topic: str
    accepted: list[Delivery] | None
    connection: Connection
    core: ProducerCore
    choice: PartitionChoice
    buffer: Callable[[str, PartitionCount, list[tuple[int, Columns]]], Awaitable[list[Batch]]]
    _in_flight: deque[list[Batch]] = field(default_factory=deque)  # by chunk
    _stored: list[BatchMetadata] = field(default_factory=list)
    _sent_count: int = 0
    _keyless: int | None = None  # the partition for the last chunk's rows without a key

    def chunks(self, frame: Frame, key: str | None, timestamp: str | None, binary: Binary) -> Iterator[Chunk]:
        """Yield the frame's chunks. Each step may block, so take it outside the event loop."""
        if binary not in get_args(Binary):
            raise errors.UnknownOption(f"binary: expected 'refuse' or 'base64', got {shown(binary)}")
        options = self.core.options
        serializer = options.value_serializer
        is_plain_json = isinstance(serializer, JsonSerializer) and not is_user_code(serializer)
        if serializer is not None and not is_plain_json:
            raise errors.UnknownOption(
                "value_serializer: send_frame() writes JSON itself; use a producer without one"
            )
        try:
            extras.require("arrow", "send_frame()", "pyarrow")
        except extras.MissingExtra as error:
            raise errors.MissingExtra(str(error)) from error
        from quorumlog.client.producer.frame.chunks import chunks

        size = min(_CHUNK_BYTES, options.buffer_memory // 4)
        nan_as_null = isinstance(serializer, JsonSerializer) and serializer._nan_as_null
        yield from chunks(frame, key, timestamp, size, is_base64=binary == "base64", nan_as_null=nan_as_null)

    async def add(self, chunk: Chunk) -> None:
        """Wait for buffer space, and buffer all rows of a chunk or none."""
        deadline = self.connection.deadline(self.core.options.delivery_timeout_ms)
        count = await self.choice.count(self.topic, deadline)
        split = await self._split(chunk, count)
        self._collect()
        batches = await self.buffer(self.topic, count, [(number, columns) for number, _, columns in split])
        self._in_flight.append(batches)
        self._sent_count += len(chunk.values)
        if self.accepted is not None:
            deliveries = {
                row: Delivery(batch, position)
                for batch, (_, rows, _) in zip(batches, split, strict=True)
                for position, row in enumerate(rows.to_pylist())
            }
            self.accepted.extend(deliveries[row] for row in range(len(deliveries)))

    async def finish(self, failure: Exception | None = None) -> list[BatchMetadata]:
        """Wait for all outcomes. Raises a delivery's error or else `failure`, noting the stored rows."""
        batches = [batch for chunk in self._in_flight for batch in chunk]
        for batch in batches:
            await ended(batch)
        for part in (part for batch in batches for part in batch.leaves()):
            part.mark_told(part.count)  # flush() need not raise its error again
        try:
            self._collect()
        except errors.QuorumlogError as error:
            failure = error
        if failure is None:
            return self._stored
        stored = sum(each.count for each in self._stored)
        sent = self._sent_count
        if isinstance(failure, errors.QuorumlogError):
            failure.metadata = {**failure.metadata, "rows_stored": str(stored), "rows_sent": str(sent)}
        if sent:  # a new list: the copies of a batch's error share theirs
            note = f"the frame's first {stored} rows are stored, and some of the next {sent - stored} may be"
            if sent == stored:
                note = f"only the frame's first {stored} rows are stored"
            failure.__notes__ = [*getattr(failure, "__notes__", ()), note]
        raise failure

    def _collect(self) -> None:
        """Take the results of the oldest chunks that have ended. Raises the error of a failed one."""
        while self._in_flight and all(batch.done for batch in self._in_flight[0]):
            parts = [part for batch in self._in_flight[0] for part in batch.leaves()]
            self._stored += [batch_outcome(part) for part in parts]
            self._in_flight.popleft()

    async def _split(self, chunk: Chunk, count: PartitionCount) -> list[tuple[int, Any, Columns]]:
        from quorumlog.client.producer.frame import batches

        options = self.core.options
        if options.key_serializer is not None:
            chunk = await off_loop(batches.with_serialized_keys, chunk, options.key_serializer)
        sizes, largest = batches.record_sizes(chunk)
        if largest > options.max_record_size:
            row = self._sent_count + sizes.index(largest).as_py()
            raise errors.RecordTooLarge(
                f"row {row}: key and value may total at most {options.max_record_size} bytes, got {largest}"
            )
        self.connection.topics.check_record(self.topic, largest)
        choose = partial(self.choice.choose, self.topic, partition=None, count=count)
        if options.partitioner is None:
            self._keyless = choose(None) if self._keyless is None else (self._keyless + 1) % count
            partitions = await in_thread(batches.hashed_partitions, chunk.keys, count, self._keyless)
        else:
            partitions = await off_loop(batches.chosen_partitions, chunk.keys, choose)
        trace_bytes = 0 if self.connection.tracing is None else TRACE_BYTES_MAX
        now_ms = time.time_ns() // 1_000_000
        split = batches.split(chunk, sizes, partitions, self.core.records.batch_bytes, trace_bytes, now_ms)
        return await in_thread(list, split)
