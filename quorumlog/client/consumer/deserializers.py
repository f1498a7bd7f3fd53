"""Applies a consumer's key and value deserializers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Generic, TypeAlias

from quorumlog.client.base.callback_lock import is_user_code, lock_of
from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.errors import DeserializationFailed
from quorumlog.client.base.records import K, Record, V

Deserialized: TypeAlias = Record[Any, Any] | DeserializationFailed


class Deserializers(Generic[K, V]):
    """Applies the application's optional key and value deserializers. They are not called for None."""

    def __init__(self, key: Callable[[bytes], Any] | None, value: Callable[[bytes], Any] | None) -> None:
        self._key = key
        self._value = value
        # Several blocking consumers may share the function.
        self._lock = next((lock_of(each) for each in (value, key) if is_user_code(each)), None)

    @property
    def need_thread(self) -> bool:
        """Whether the deserializers must run in a worker thread, to avoid blocking the shared event loop."""
        return self._lock is not None and this_thread.is_shared_loop

    def results(self, records: Iterable[Record]) -> list[Deserialized]:
        """Return the deserialized record, or the error, for each record."""
        results: list[Deserialized] = []
        for record in records:
            try:
                results.append(self._record(record))
            except DeserializationFailed as error:
                results.append(error)
        return results

    def results_in_thread(self, records: Iterable[Record]) -> list[Deserialized]:
        """Deserialize records while holding the deserializer's lock. Call this from a worker thread."""
        assert self._lock is not None
        with self._lock:
            return self.results(records)

    def records(self, records: Iterator[Record]) -> Iterator[Record[K, V]]:
        """Return an iterator of deserialized records that can be resumed after DeserializationFailed."""
        return map(self._record, records)  # a generator would end at the first error

    def _record(self, record: Record) -> Record[K, V]:
        key: Any
        value: Any
        try:
            part = "key"
            key = record.key if self._key is None or record.key is None else self._key(record.key)
            part = "value"
            value = record.value if self._value is None or record.value is None else self._value(record.value)
        except Exception as error:
            raise DeserializationFailed(record, part, error) from error
        topic, partition, offset, timestamp_ms, append_time_ms, _, _, headers, fence = record
        return Record(topic, partition, offset, timestamp_ms, append_time_ms, key, value, headers, fence)
