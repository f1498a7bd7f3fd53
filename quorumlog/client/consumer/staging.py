"""Holds a blocking consumer's records while another thread deserializes them. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import takewhile
from typing import Any, cast

from quorumlog.client.base.errors import DeserializationFailed
from quorumlog.client.base.records import Record
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.deserializers import Deserialized


class Staging:
    """Records that are being deserialized for the user. They count as unread, so no commit covers them."""

    def __init__(self) -> None:
        self._raw: list[Record] = []  # replaced, never modified: other threads read it
        self._results: list[Deserialized] = []  # empty, or one for each raw record
        self._offsets: tuple[object, dict[tuple[str, int], int]] = None, {}  # cached for a value of `_raw`
        self._has_raised = False  # the first result is an error that the application has seen

    def __bool__(self) -> bool:
        return len(self._raw) > self._has_raised

    @property
    def first(self) -> Record[Any, Any] | None:
        """The first record that is staged for deserialization, with its raw key and value, or None."""
        return self._raw[0] if self._raw else None

    @property
    def pending(self) -> Sequence[Record]:
        """The records that have yet to be deserialized."""
        return () if self._results else self._raw

    @property
    def offsets(self) -> dict[tuple[str, int], int]:
        """By partition, the offset of the first record that is being deserialized or not yet read."""
        raw, cached = self._raw, self._offsets
        if cached[0] is not raw:
            cached = self._offsets = raw, {each[:2]: each.offset for each in reversed(raw)}
        return cached[1]

    def counts(self) -> Counter[tuple[str, int]]:
        """Return how many records are staged for deserialization, by partition. Thread-safe."""
        return Counter(each[:2] for each in self._raw)

    def put(self, raw: list[Record]) -> None:
        """Stage records for deserialization."""
        assert not self._raw
        self._raw = raw

    def complete(self, raw: Sequence[Record], results: list[Deserialized]) -> None:
        """Store the deserialized `results` of the `raw` records, except for records discarded meanwhile."""
        if raw is not self._raw:
            kept = set(map(id, self._raw))
            results = [result for each, result in zip(raw, results, strict=True) if id(each) in kept]
        self._results = results

    def take(self, count: int) -> list[Record[Any, Any]]:
        """Return up to `count` deserialized records. Raise if the next record failed to deserialize."""
        if self._results and isinstance(error := self._results[0], DeserializationFailed):
            self._has_raised = True
            raise error from error.cause
        taken = list(takewhile(lambda result: isinstance(result, Record), self._results[:count]))
        if taken:
            self._advance(len(taken))
        return cast("list[Record[Any, Any]]", taken)

    def skip_failure(self) -> None:
        """Skip a record that could not be deserialized, if its error has already been raised."""
        if self._has_raised:
            self._has_raised = False
            self._advance(1)

    def drop(self, partition: TopicPartition) -> None:
        """Discard a partition's records that are being deserialized."""
        if partition in self.offsets:
            raw = self._raw
            self._has_raised = self._has_raised and raw[0][:2] != partition
            self._raw = [each for each in raw if each[:2] != partition]
            if self._results:
                self.complete(raw, self._results)

    def _advance(self, count: int) -> None:
        self._raw, self._results = self._raw[count:], self._results[count:]
