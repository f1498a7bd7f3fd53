"""Tells the user when `consume -o N:M` waits for records that do not exist yet."""

from __future__ import annotations

from typing import Final

from quorumlog.client.base.records import RecordBatch
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.command.terminal.output import pluralize, print_info

_QUIET_MS: Final = 500


class RangeEnd:
    """Consumes up to an offset, and prints one note when the records run out before it."""

    def __init__(self, consumer: AsyncConsumer, end: int) -> None:
        self._consumer, self._end = consumer, end
        self._has_checked = False

    async def getbatch(self, timeout_ms: int | None = None) -> RecordBatch | None:
        """Return the next batch, or None at the end or once `timeout_ms` passes."""
        if not self._has_checked and (timeout_ms is None or timeout_ms > _QUIET_MS):
            batch = await self._consumer.getbatch(_QUIET_MS, merged=True)
            if batch is not None or self._consumer.finished:
                return batch
            await self._note()
            timeout_ms = timeout_ms and timeout_ms - _QUIET_MS
        return await self._consumer.getbatch(timeout_ms, merged=True)

    async def _note(self) -> None:
        self._has_checked = True
        if short := [item for item in (await self._consumer.end_offsets()).items() if item[1] < self._end]:
            (topic, partition), end = min(short)
            others = f", and for {pluralize(len(short) - 1, 'other partition')}" if short[1:] else ""
            print_info(
                f"waiting for {topic}/{partition} to grow from offset {end} to {self._end}{others}; "
                "-e stops at the current end"
            )
