"""KeyPosition: where a read by key continues, and its form as text. No I/O.

A node's cursor is opaque, and exists only for the end of a response. A consumer can stop inside one, so its
position is the cursor before that response, and the last offset that it has returned from each partition.

    CURSOR                 a node's cursor, unchanged
    CURSOR~f_0-17_2-5      it has also returned partition 0 up to offset 17, and partition 2 up to offset 5
    CURSOR~r               in reverse; without the mark, a forward read would silently turn around
    CURSOR~r_0-17          in reverse, and it has also returned partition 0 down to offset 17

Unlike a number of records, offsets stay correct after a redaction or a compaction.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.base.records import Record

_TEXT: Final = re.compile(r"([\w.-]+)(?:~([fr])((?:_\d{1,9}-\d{1,19})*))?", re.ASCII)


@dataclass(frozen=True, slots=True)
class KeyPosition:
    """A position between two records of a key."""

    reverse: bool
    cursor: str = ""  # empty before the first response
    returned: Mapping[int, int] = field(default_factory=dict)  # by partition

    @classmethod
    def parse(cls, text: object, *, reverse: bool) -> KeyPosition:
        """Check a `cursor` argument, of which None is the beginning. Raises InvalidRequest."""
        if not isinstance(reverse, bool):
            raise WrongType(f"reverse: expected True or False, got {shown(reverse)}")
        if text is None:
            return cls(reverse)
        if not isinstance(text, str) or (match := _TEXT.fullmatch(text)) is None:
            kind = InvalidRequest if isinstance(text, str) else WrongType
            raise kind(f"cursor: expected the `cursor` of a page or a consumer, or None, got {shown(text)}")
        cursor, direction, returned = match.groups("")
        if direction and reverse != (direction == "r"):
            raise InvalidRequest(f"cursor: it is for the other direction; pass reverse={not reverse}")
        pairs = (each.split("-") for each in returned.split("_")[1:])
        return cls(reverse, cursor, {int(partition): int(offset) for partition, offset in pairs})

    def __str__(self) -> str:
        if not (self.returned or (self.reverse and self.cursor)):
            return self.cursor
        returned = "".join(f"_{partition}-{offset}" for partition, offset in self.returned.items())
        return f"{self.cursor}~{'r' if self.reverse else 'f'}{returned}"

    def past(self, records: Iterable[Record]) -> KeyPosition:
        """Return the position after these records, with which the next response begins."""
        return replace(self, returned={**self.returned, **{each.partition: each.offset for each in records}})

    def advance(self, records: list[Record], cursor: str) -> tuple[list[Record], KeyPosition]:
        """Return the next response's records that were not returned before, and the position after it."""
        new = [each for each in records if self._is_new(each)] if self.returned else records
        return new, KeyPosition(self.reverse, cursor, self._unreached(records) if self.returned else {})

    def _is_new(self, record: Record) -> bool:
        last = self.returned.get(record.partition)
        return last is None or (record.offset < last if self.reverse else record.offset > last)

    def _unreached(self, records: Sequence[Record]) -> dict[int, int]:
        reached = {
            each.partition
            for each in records
            if self._is_new(each) or each.offset == self.returned[each.partition]
        }
        return {partition: last for partition, last in self.returned.items() if partition not in reached}
