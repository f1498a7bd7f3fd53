"""Encodes the response to a Fetch. Without a fetch session, it must list every partition of the request."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec import writer
from quorumlog.node.kafka.codec.errors import PARTITIONS, failure
from quorumlog.node.kafka.fetched_topic import NO_BOUNDS, PARTITION_US, UNCHANGED_PER_US, FetchedTopic, Wanted

NO_REPLICA: Final = -1
# Partition, error, high watermark, last stable offset, log start offset.
_PARTITION: Final = struct.Struct(">ihqqq")
_INT32, _INT64, _NO_SESSION = struct.Struct(">i"), struct.Struct(">q"), struct.Struct(">hi")


class FetchResponse:
    """The encoder of one response. `replica` is the follower from which the client should fetch instead."""

    def __init__(self, call: KafkaCall, replica: int = NO_REPLICA) -> None:
        self._call = call
        self._is_flexible = is_flexible = call.response_class.__flexible__
        self._no_tags = b"\x00" if is_flexible else b""
        self._head_bytes = _PARTITION.size if call.version >= 5 else _PARTITION.size - _INT64.size
        # The selection has dropped the aborted batches, so a consumer needs no list of them.
        self._middle = self._middle_of_error = writer.length(0, is_flexible)
        if call.version >= 11:
            self._middle += _INT32.pack(replica)
            self._middle_of_error += _INT32.pack(NO_REPLICA)

    async def encode(self, topics: Sequence[FetchedTopic], code: int = 0) -> list[bytes]:
        """Return the response in pieces, so that large batches are not copied."""
        version, is_flexible, budget = self._call.version, self._is_flexible, self._call.work
        pieces = [_INT32.pack(self._call.throttled_ms), _NO_SESSION.pack(code, 0) if version >= 7 else b""]
        pieces.append(writer.length(len(topics), is_flexible))
        for fetched in topics:
            await budget.spend(PARTITION_US + len(fetched.numbers) // UNCHANGED_PER_US)
            fields = fetched.fields
            name = fields["topic_id"] if version >= 13 else writer.string(fields["topic"], is_flexible)
            pieces += name, writer.length(len(fetched.numbers), is_flexible)
            unchanged, done = self._unchanged(fetched), 0
            for position in sorted(fetched.wanted):
                await budget.spend(PARTITION_US)
                pieces += unchanged[done:position]
                pieces += self._wanted(fetched.numbers[position], fetched.wanted[position])
                done = position + 1
            pieces += b"".join(unchanged[done:]), self._no_tags
        pieces.append(self._no_tags)
        return pieces

    def _unchanged(self, fetched: FetchedTopic) -> list[bytes]:
        """Encode each partition as one whose end is the consumer's offset, unless none is."""
        if fetched.topic is None or len(fetched.wanted) == len(fetched.numbers):
            return []
        pack, head_bytes, partitions = _PARTITION.pack, self._head_bytes, fetched.topic.partitions
        no_records = self._middle + writer.length(0, self._is_flexible) + self._no_tags
        return [
            pack(number, 0, offset, offset, partitions[number].start_offset)[:head_bytes] + no_records
            for number, offset in zip(fetched.numbers, fetched.offsets, strict=True)
        ]

    def _wanted(self, number: int, wanted: Wanted) -> tuple[bytes, ...]:
        if wanted.error is None:
            code, bounds, middle = 0, wanted.bounds, self._middle
        else:
            code, bounds, middle = (
                failure(wanted.error, PARTITIONS)["error_code"],
                NO_BOUNDS,
                self._middle_of_error,
            )
        head = _PARTITION.pack(number, code, bounds.end, bounds.stable, bounds.start)[: self._head_bytes]
        size = writer.length(sum(map(len, wanted.records)), self._is_flexible)
        return head + middle + size, *wanted.records, self._no_tags
