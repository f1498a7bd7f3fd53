"""A read by key in progress, and KeyPage, its result. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from quorumlog.client.base import arguments
from quorumlog.client.base.errors import ResultTooLarge, WrongType
from quorumlog.client.base.records import Record
from quorumlog.client.consumer.options import After, Consistency
from quorumlog.client.reads.key_position import KeyPosition
from quorumlog.client.reads.paging import Read
from quorumlog.proto.protocol import MIB
from quorumlog.proto.records_private_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

# Of a read without a count, with Python's overhead: about 200,000 small records.
WHOLE_KEY_BYTES: Final = 64 * MIB


@dataclass(frozen=True, slots=True)
class KeyPage:
    """Records of one key, from read_key(). Iterating over it yields the records."""

    records: list[Record]  #: In the order of the log, or newest first with `reverse`.
    cursor: str  #: Pass it as `cursor` to continue after these records, on any replica.
    caught_up: bool  #: Whether the key had no further record. If False, the next page can still be empty.

    def __iter__(self) -> Iterator[Record]:
        return iter(self.records)

    def __len__(self) -> int:
        return len(self.records)


class KeyRead(Read):
    """A key's records, or one page of them. It collects responses until it is done."""

    __slots__ = ("is_caught_up", "key", "position", "start", "strict")

    def __init__(
        self,
        topic: str,
        key: bytes,
        count: int | None,
        position: KeyPosition,
        from_node: str | None,
        consistency: Consistency,
        after: After,
        *,
        strict: bool = True,
    ) -> None:
        """Check the caller's arguments. Raises InvalidRequest."""
        super().__init__(
            topic, arguments.INT64_MAX if count is None else count, from_node, consistency, after
        )
        self.is_whole = count is None
        self.needs_current = self.is_final and not position.cursor
        self.strict = strict
        self.key = checked_key(key)
        self.position = position
        self.start: ConsumeRecordsRequest | None = None  # with the `start` for a read without a cursor
        self.is_caught_up = False

    def request(self, session: bytes) -> ConsumeRecordsRequest:
        request = super().request(session)
        request.key, request.reverse = self.key, self.position.reverse
        request.allow_missed_deletes = not self.strict
        if self.position.cursor:
            request.cursor = self.position.cursor
        elif self.start is not None:
            request.MergeFrom(self.start)
        return request

    def take(self, response: ConsumeRecordsResponse, records: list[Record]) -> None:
        new, self.position = self.position.advance(records, response.cursor)
        self.is_caught_up = response.caught_up
        self._collect(new, response.ByteSize(), is_at_end=response.caught_up)
        if self.is_whole and self._size > WHOLE_KEY_BYTES:
            raise ResultTooLarge(
                f"{self.topic}: the key's records exceed {WHOLE_KEY_BYTES // MIB} MiB; read them in pages, "
                "with `count` and each page's `cursor`, or iterate over consumer(key=..., end='latest')"
            )

    def reaches_end(self, response: ConsumeRecordsResponse) -> bool:
        return response.caught_up and not self.position.reverse

    def page(self) -> KeyPage:
        """Return what has been collected."""
        return KeyPage(self.records, str(self.position), self.is_caught_up)


def checked_key(key: object) -> bytes:
    """Return a key that must be present, as bytes. Raises WrongType."""
    content = arguments.content("key", key, has_serializer=False)
    if content is None:
        raise WrongType("key: expected a key, got None")
    return content
