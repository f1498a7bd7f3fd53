"""Undelivered: the failed records that flush() has yet to report."""

from __future__ import annotations

from collections import deque
from operator import attrgetter
from typing import Final

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.producer.batch import Batch

MAX_FAILED_KEPT = 10_000  # batches; bounds memory if the user never flushes. Further ones are only counted
_ERRORS_MAX: Final = 10  # in one report


class Undelivered:
    """Collects failed batches. A record is left out of the report once its caller has seen the error."""

    def __init__(self) -> None:
        self.is_leaving = False  # the program has ended, so it can no longer act on an on_delivery error
        self._batches: deque[Batch] = deque()
        self._dropped_count = 0  # records in the batches that did not fit
        self._dropped_heard = 0  # those of them whose error only on_delivery has got
        self._dropped_unknown: QuorumlogError | None = None  # the error of one whose outcome is unknown

    def add(self, batch: Batch) -> None:
        """Keep what has failed of a finished batch. If it was divided, each part has its own outcome."""
        if batch.error is not None:
            for part in batch.leaves():
                if part.error is not None:
                    self._keep(part)

    def _keep(self, batch: Batch) -> None:
        batch.heard = None if self.is_leaving else set()
        self._batches.append(batch)
        if len(self._batches) > MAX_FAILED_KEPT:
            oldest = self._batches.popleft()
            self._dropped_count += oldest.count - oldest.told
            self._dropped_heard += oldest.seen - oldest.told
            if oldest.told < oldest.count and oldest.error is not None and oldest.error.outcome_unknown:
                self._dropped_unknown = oldest.error

    def take(self, *, trusts_callbacks: bool = False) -> tuple[int, list[QuorumlogError]]:
        """Return and clear the count of failed records not yet reported, and up to ten of their errors.

        If any of the records may have been appended, so says at least one of the errors. With
        `trusts_callbacks`, a record whose error on_delivery has got counts as reported.
        """
        told = attrgetter("seen" if trusts_callbacks else "told")
        batches, self._batches = self._batches, deque()
        dropped_count = self._dropped_count - (self._dropped_heard if trusts_callbacks else 0)
        self._dropped_count = self._dropped_heard = 0
        unknown, self._dropped_unknown = self._dropped_unknown, None
        untold = [batch for batch in batches if told(batch) < batch.count]
        count = dropped_count + sum(batch.count - told(batch) for batch in untold)
        causes = [batch.error for batch in untold if batch.error is not None]
        unknown = next((each for each in causes if each.outcome_unknown), unknown)
        if unknown is None or unknown in causes[:_ERRORS_MAX]:
            return count, causes[:_ERRORS_MAX]
        return count, [*causes[: _ERRORS_MAX - 1], unknown]
