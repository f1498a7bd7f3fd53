"""Selection: records whose keys and values match. No I/O."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from itertools import compress

from quorumlog.client.base.records import Record, RecordBatch


@dataclass(frozen=True, slots=True)
class Selection:
    """Regular expressions for key and value; None: everything matches, also null."""

    key: re.Pattern[bytes] | None = None
    value: re.Pattern[bytes] | None = None

    @property
    def is_everything(self) -> bool:
        """Whether every record matches."""
        return self.key is None and self.value is None

    def values(self, batch: RecordBatch) -> list[bytes | None]:
        """Return the values of matching records."""
        if self.is_everything:
            return list(batch.values)
        return list(compress(batch.values, map(self._matches(), batch.records())))

    def records(self, batch: RecordBatch) -> list[Record]:
        """Return the matching records."""
        return list(batch.records() if self.is_everything else filter(self._matches(), batch.records()))

    def _matches(self) -> Callable[[Record], bool]:
        return lambda record: _contains(self.key, record.key) and _contains(self.value, record.value)


def _contains(pattern: re.Pattern[bytes] | None, content: bytes | None) -> bool:
    return pattern is None or (content is not None and pattern.search(content) is not None)
