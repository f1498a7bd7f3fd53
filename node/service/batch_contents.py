"""Inspects the records of a batch, yielding to the event loop because there may be millions of them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from operator import add
from typing import Final, Protocol

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.decoding import HEADER_US, parse_batch
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import BadBatch, ParsedBatch, RecordAboveLimit

_TRACE: Final = ("traceparent", "tracestate")  # these headers do not count towards a record's size
_RECORDS_PER_STEP: Final = 4_096
_RECORDS_PER_US: Final = 8


class EncodedBatch(Protocol):
    """Any object that has a batch's header and its encoded body."""

    @property
    def header(self) -> batch_pb2.BatchHeader:
        """The batch header."""

    @property
    def body(self) -> bytes:
        """The encoded records."""


class BatchContents:
    """One parsed batch. All methods raise BatchError."""

    def __init__(self, batch: ParsedBatch, permit: Permit) -> None:
        self.batch = batch
        self._permit = permit

    @classmethod
    async def of(cls, header: batch_pb2.BatchHeader, body: bytes, permit: Permit) -> BatchContents:
        """Parse a batch whose header and checksum were checked."""
        return cls(await parse_batch(header, body, permit), permit)

    async def headers(self) -> AsyncIterator[tuple[int, str, bytes]]:
        """Yield the record's position, the name and the value of every header."""
        previous = -1
        for each in self.batch.body.headers:
            position, names, values = each.position, each.names, each.values
            if not previous < position < self.batch.count or len(names) != len(values):
                raise BadBatch(
                    f"headers of record {position} must be listed in record order, with one value per name"
                )
            previous = position
            await self._permit.spend(HEADER_US)
            for name, value in zip(names, values, strict=True):
                yield position, name, value
                await self._permit.spend(HEADER_US)

    async def check_readable(self) -> None:
        """Raise BadBatch unless every reader can decode this produced batch."""
        for work_us in self.batch.check_in_steps():
            await self._permit.spend(work_us)

    async def check_record_sizes(self, limit: int) -> None:
        """Raise BatchTooLarge if a record is above the topic's limit."""
        values, keys = self.batch.body.values, self.batch.body.keys
        for first in range(0, len(values), _RECORDS_PER_STEP):
            step = slice(first, first + _RECORDS_PER_STEP)
            sizes = list(map(len, values[step]))
            _check_size(max(map(add, sizes, map(len, keys[step])) if keys else sizes), limit)
            await self._permit.spend(len(sizes) // _RECORDS_PER_US)
        current, size = -1, 0
        async for position, name, value in self.headers():
            if position != current:
                current, size = position, len(values[position]) + (len(keys[position]) if keys else 0)
            if name not in _TRACE:
                size += len(name.encode()) + len(value)
                _check_size(size, limit)


def _check_size(size: int, limit: int) -> None:
    if size > limit:
        problem = f"record too large: at most {limit} bytes in this topic, got {size}"
        raise RecordAboveLimit(problem, limit)
