"""Builds the transactions of a copy. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from quorumlog.client.base.records import Record
from quorumlog.client.transaction.content import Placed
from quorumlog.copying.ledger import GAPS, POSITIONS, Ledger, Position
from quorumlog.proto import batch, batch_pb2, service_pb2
from quorumlog.proto.protocol import BATCH_BYTES_MAX, MIB, TRANSACTION_BATCHES_MAX

STEP_BYTES: Final = MIB
_PARTITIONS_MAX: Final = TRANSACTION_BATCHES_MAX // 4  # each takes a batch and a guard
_OVERHEAD_BYTES: Final = 16  # of a record or a header in a body


class Step:
    """One transaction: up to STEP_BYTES of records, or one larger record, and the positions after them."""

    def __init__(self, before: Mapping[int, Position]) -> None:
        self.after: dict[int, Position] = {}
        self.count = 0
        self._before = before
        self._size = 0
        self._records: dict[int, list[batch.Record]] = {}
        self._last: dict[int, Record] = {}
        self._gaps: dict[int, list[Position]] = {}

    def add(self, record: Record) -> bool:
        """Add the next record of its partition; False: the step is full."""
        copy = batch.Record(record.value, record.key, record.headers, record.timestamp_ms)
        size = self._size + copy.size + _OVERHEAD_BYTES * (1 + len(copy.headers))
        if self.count and (size > STEP_BYTES or len(self.after) >= _PARTITIONS_MAX):
            return False
        number = record.partition
        position = self.after.get(number) or self._before.get(number, Position())
        if record.offset != position.source:
            self._gaps.setdefault(number, []).append(Position(record.offset, position.target))
        self._records.setdefault(number, []).append(copy)
        self.after[number] = Position(record.offset + 1, position.target + 1)
        self._last[number] = record
        self._size = size
        self.count += 1
        return True

    def batches(self, ledger: Ledger, codec: batch_pb2.Codec, now_ms: int) -> list[Placed]:
        """Return the batches for the copy and for its ledger."""
        placed = [_placed(ledger.copy.name, number, each, codec) for number, each in self._records.items()]
        positions = {number: [position] for number, position in self.after.items()}
        for kind, entries in ((POSITIONS, positions), (GAPS, self._gaps)):
            records = [
                ledger.record(kind, number, each, now_ms, self._last[number])
                for number, each in entries.items()
            ]
            if records:
                placed.append(_placed(ledger.name, kind, records, batch_pb2.CODEC_NONE))
        return placed

    def guards(self, ledger: Ledger) -> list[service_pb2.TransactGuard]:
        """Return the conditions: the copy is the same topic, and has not grown since the last step."""
        name = ledger.copy.name
        guards = [service_pb2.TransactGuard(topic=name, topic_id=ledger.copy.topic_id)]
        for number in self.after:
            end = self._before.get(number, Position()).target
            guards.append(service_pb2.TransactGuard(topic=name, partition=number, next_offset=end))
        return guards


def _placed(topic: str, partition: int, records: Sequence[batch.Record], codec: batch_pb2.Codec) -> Placed:
    # The source's producers may have raised their `max_record_size`.
    header, body = batch.encode_batch(records, codec, max_record_bytes=BATCH_BYTES_MAX)
    return Placed(topic, partition, header, body, ())
