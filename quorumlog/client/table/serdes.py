"""Serdes: a table's keys and values, as the user has them and as bytes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic

from quorumlog.client.base import arguments
from quorumlog.client.base.errors import WrongType
from quorumlog.client.base.records import K, V
from quorumlog.client.table.entry import TableEntry


@dataclass(frozen=True, slots=True)
class Serdes(Generic[K, V]):
    """Without a function, both are bytes."""

    key_serializer: Callable[[K], bytes] | None = None
    value_serializer: Callable[[V], bytes] | None = None
    key_deserializer: Callable[[bytes], K] | None = None
    value_deserializer: Callable[[bytes], V] | None = None

    def key_bytes(self, key: Any) -> bytes:
        """Return a key as it is stored. Raises WrongType."""
        if self.key_serializer is not None and key is not None:
            key = self.key_serializer(key)
        content = arguments.content("key", key)
        if content is None:
            raise WrongType("key: a table has no entry without a key, got None")
        return content

    def value_bytes(self, value: Any) -> bytes | None:
        """Return a value as it is stored; None stays None. Raises WrongType."""
        if self.value_serializer is not None and value is not None:
            value = self.value_serializer(value)
        return arguments.content("value", value)

    def key(self, content: bytes) -> Any:
        """Return a stored key as the user has it."""
        return content if self.key_deserializer is None else self.key_deserializer(content)

    def entry(self, stored: TableEntry[bytes]) -> TableEntry[V]:
        """Return a stored entry as the user has it."""
        value: Any = stored.value
        if self.value_deserializer is not None:
            value = self.value_deserializer(value)
        return TableEntry(value, *stored[1:])
