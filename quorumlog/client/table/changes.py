"""Changes: the iterator that a table's changes() returns."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Final, Generic, TypeAlias

from quorumlog.client.base.errors import DeserializationFailed
from quorumlog.client.base.records import K, Record, V
from quorumlog.client.consumer.consumer import AsyncConsumer

_WAIT_MS: Final = 1000  # the delay before `changes()` notices new partitions

Change: TypeAlias = Record[K, V] | DeserializationFailed


async def next_changes(consumer: AsyncConsumer[K, V]) -> Sequence[Change[K, V]]:
    """Return a consumer's next records, or the error in place of one. Empty if none arrives soon."""
    try:
        return await consumer.getmany(_WAIT_MS)
    except DeserializationFailed as error:
        return [error]


class Changes(Generic[K, V]):
    """Raises the errors that a generator yields. A generator that raised them itself could not continue."""

    def __init__(self, changes: AsyncGenerator[Change[K, V], None]) -> None:
        self._changes = changes

    def __aiter__(self) -> Changes[K, V]:
        return self

    async def __anext__(self) -> Record[K, V]:
        change = await anext(self._changes)
        if isinstance(change, DeserializationFailed):
            raise change
        return change

    async def aclose(self) -> None:
        """End the iteration, and close its consumer."""
        await self._changes.aclose()
