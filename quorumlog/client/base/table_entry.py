"""TableEntry: a key's value in a table, and the position of its record."""

from __future__ import annotations

from typing import Any, Generic, NamedTuple

from quorumlog.client.base.records import V


class TableEntry(NamedTuple, Generic[V]):
    """A key's newest value and the position of its record. The position identifies the version."""

    value: V
    partition: int
    offset: int
    timestamp_ms: int  #: The producer's timestamp, in milliseconds since the Unix epoch.

    @property
    def place(self) -> tuple[int, int]:
        """The (partition, offset) of the record."""
        return self.partition, self.offset


class TopicEntry(TableEntry[V]):
    """A TableEntry that knows where it was read, because other and recreated topics have the same positions.

    These are not fields, so programs still unpack four values, and equality ignores them.
    """

    topic = ""  # unknown, like the next two, if the entry was rebuilt from its fields
    topic_id = 0
    key = b""  # as it is stored

    def __repr__(self) -> str:
        return repr(TableEntry(*self))

    def _replace(self, /, **fields: Any) -> TopicEntry[V]:
        entry = super()._replace(**fields)
        vars(entry).update(vars(self))
        return entry

    __replace__ = _replace  # for copy.replace()
