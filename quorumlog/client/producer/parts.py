"""Divides a batch into new ones, its *parts*. It finishes when they all have, so its futures keep working."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from functools import partial

from quorumlog.client.producer.batch import Batch, State, buffered_size
from quorumlog.proto.batch import Record


def divide(
    batch: Batch, records: Sequence[Record], slots: Sequence[int], labels: Sequence[Hashable]
) -> dict[Hashable, Batch]:
    """Return a part for each label. Each record has a label, and the partition that it goes to."""
    parts: dict[Hashable, Batch] = {}
    placed = []
    for record, slot, label in zip(records, slots, labels, strict=True):
        if (part := parts.get(label)) is None:
            part = parts[label] = Batch(batch.topic, slot, batch.deadline_s, batch.codec)
            part.number, part.delay_ms = batch.number, batch.delay_ms
        elif part.slot is not slot:
            part.takes(slot)
        size = buffered_size(record.size, record.headers)
        placed.append((part, part.add(record.value, record.key, record.headers, record.timestamp_ms, size)))
    batch.parts, batch.state = placed, State.SENT
    for part in parts.values():
        part.on_done.append(partial(_part_done, batch, list(parts.values())))
    return parts


def divide_by_size(batch: Batch, record_bytes_max: int) -> tuple[Batch, Batch] | None:
    """Return a batch's records that are within a limit, and the others. None if it cannot be divided so."""
    if batch.is_of_values or batch.span is not None:  # its delivery, or its span, is that of all records
        return None
    records = batch.records()
    fit = [each.size <= record_bytes_max for each in records]
    if all(fit) or not any(fit):
        return None
    parts = divide(batch, records, batch.slot_of_each(), fit)
    return parts[True], parts[False]


def _part_done(batch: Batch, parts: Sequence[Batch]) -> None:
    if not all(part.done for part in parts):
        return
    # Only its span shows this error. Deliveries and flush() take each record's outcome from its part.
    error = next((part.error for part in parts if part.error is not None), None)
    batch.finish(None if error else parts[0].first, error)
