"""Moves unsent records to their partitions in a topic's new layout, after it was recreated or has grown.

A batch whose records stay together moves as it is. Otherwise it is divided: see parts.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from quorumlog.client.base import errors
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.connection.layout import PartitionCount, Slot
from quorumlog.client.producer.batch import Batch
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.client.producer.parts import divide
from quorumlog.proto.batch import Record


class Repartitioner:
    """Partitions a producer's records again."""

    def __init__(self, core: ProducerCore, choice: PartitionChoice) -> None:
        self._core = core
        self._choice = choice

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
        return _moved(batch, records, slots)


def _moved(batch: Batch, records: Sequence[Record], slots: Sequence[Slot]) -> list[Batch]:
    """Return the batches that are to be sent in the place of `batch`."""
    if len(set(slots)) == 1:
        batch.partition, batch.slot, batch.layout = int(slots[0]), slots[-1], slots[0].layout
        batch.slots = [(at, slot) for at, slot in enumerate(slots) if not at or slot is not slots[at - 1]]
        return [batch]
    return list(divide(batch, records, slots, slots).values())
