"""Lone: the record of a caller that waits for each acknowledgement before it sends the next record.

While nothing else is buffered or in flight, ProducerCore sends such a record without building a Batch, and
takes its acknowledgement without one. Before anything else happens (another record, a flush, a refusal, a
lost stream, a timeout, a close) the core adopts it: it becomes a batch in flight, with the sequence and the
correlation that it was sent with. So retries, ordering and failures have no second implementation.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from quorumlog.client.base.arguments import Headers
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.producer.batch import Batch
from quorumlog.client.producer.stream import PartitionStream

# Called once: with the record's metadata when it is acknowledged, or with its batch when it is adopted.
OnLone: TypeAlias = Callable[[RecordMetadata | Batch], None]

# Value, key, headers, timestamp, size in the buffer, and when it was accepted.
LoneRecord: TypeAlias = tuple[bytes | None, bytes | None, Headers, int, int, float]

# Its stream, the record, its send time and its callback. These are plain tuples, because each record needs
# one.
Lone: TypeAlias = tuple[PartitionStream, LoneRecord, float, OnLone]
