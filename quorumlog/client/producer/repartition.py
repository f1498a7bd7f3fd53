"""Moves unsent records to their partitions in a topic's new layout, after it was recreated or has grown.

A batch whose records stay together moves as it is. Otherwise its records go into new batches, its *parts*,
and it finishes when they all have. So the futures and callbacks that refer to it keep working.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from quorumlog.client.base import errors
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.connection.layout import PartitionCount, Slot
from quorumlog.client.producer.batch import Batch, State, buffered_size
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.proto.batch import Record
from quorumlog.proto.token import Token


class Repartitioner:
    """Partitions a producer's records again. `observe` gets the session token of each acknowledged part."""

    def __init__(self, core: ProducerCore, choice: PartitionChoice, observe: Callable[[Token], None]) -> None:
        self._core = core
        self._choice = choice
        self._observe = observe

    async def run(self) -> bool:
        """Handle one topic whose layout has changed, and return whether one was due."""
        if (due := self._core.outdated()) is None:
            return False
        topic, layout, _ = due
        count = PartitionCount.of(layout)
        plans: dict[Batch, tuple[list[Record], list[Slot] | Exception]] = {}
        while due is not None and due[:2] == (topic, layout):
            if not (unplanned := [batch for batch in due[2] if batch not in plans]):
                self._core.replace(
                    topic, lambda batch: self._moved(batch, *plans[batch]) if batch in plans else [batch]
                )
                break
            for batch, records in [(batch, batch.records()) for batch in unplanned]:
                plan = partial(self._slots, batch, records, count)
                # The user's partitioner may block. Meanwhile more records may arrive, or time out.
                plans[batch] = records, await off_loop(plan) if self._core.options.partitioner else plan()
            due = self._core.outdated()
        return True

    def _slots(
        self, batch: Batch, records: Sequence[Record], count: PartitionCount
    ) -> list[Slot] | Exception:
        """Return each record's partition in the new layout. A partition that the user named stays."""
        choose = partial(self._choice.choose, batch.topic)
        try:
            if batch.is_of_values and not batch.is_pinned:  # its delivery names one partition
                return [choose(None, None, count)] * batch.count
            pairs = zip(records, batch.pinned(), strict=True)
            return [
                count.pinned[batch.partition] if is_pinned else choose(each.key, None, count)
                for each, is_pinned in pairs
            ]
        except Exception as error:  # noqa: BLE001 - the user's partitioner: the batch fails with it
            return error

    def _moved(self, batch: Batch, records: Sequence[Record], slots: list[Slot] | Exception) -> list[Batch]:
        if isinstance(slots, Exception):
            batch.finish(None, errors.background_failure(f"the partitioner of {batch.topic}", slots))
            return []
        parts = _moved(batch, records, slots)
        for part in parts:
            part.on_done.insert(0, partial(self._part_done, part))
        return parts

    def _part_done(self, part: Batch) -> None:
        if part.first is not None:
            self._observe(part.first.token)


def _moved(batch: Batch, records: Sequence[Record], slots: Sequence[Slot]) -> list[Batch]:
    """Return the batches that are to be sent in the place of `batch`."""
    if len(set(slots)) == 1:
        batch.partition, batch.slot, batch.layout = int(slots[0]), slots[-1], slots[0].layout
        batch.slots = [(at, slot) for at, slot in enumerate(slots) if not at or slot is not slots[at - 1]]
        return [batch]
    parts: dict[int, Batch] = {}
    placed = []
    for record, slot in zip(records, slots, strict=True):
        if (part := parts.get(slot)) is None:
            part = parts[slot] = Batch(batch.topic, slot, batch.deadline_s, batch.codec)
            part.number = batch.number
        elif part.slot is not slot:
            part.takes(slot)
        size = buffered_size(record.size, record.headers)
        placed.append((part, part.add(record.value, record.key, record.headers, record.timestamp_ms, size)))
    batch.parts, batch.state = placed, State.SENT
    for part in parts.values():
        part.on_done.append(partial(_part_done, batch, list(parts.values())))
    return list(parts.values())


def _part_done(batch: Batch, parts: Sequence[Batch]) -> None:
    if not all(part.done for part in parts):
        return
    leaves = [batch.place_of(position)[0] for position in range(batch.count)]
    batch.mark_told(sum(leaf.error is None for leaf in leaves))  # flush() reports only the others
    error = next((part.error for part in parts if part.error is not None), None)
    batch.finish(None if error else parts[0].first, error)
