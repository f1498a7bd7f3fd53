"""ProducerOptions: the options of a producer."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import Headers, callback, shown
from quorumlog.client.base.options import check_numbers
from quorumlog.client.producer.deliveries import OnDelivery
from quorumlog.client.producer.partitioner import Partitioner
from quorumlog.proto import batch_pb2
from quorumlog.proto.codec import load_codec
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.protocol import MIB, RECORD_BYTES_MAX

# A body may take 8 MiB at most, and one record of 1 MiB may come on top of what a batch already holds.
LARGEST_BATCH_BYTES = 4 * MIB

CODECS = {
    None: batch_pb2.CODEC_NONE,
    "none": batch_pb2.CODEC_NONE,
    "lz4": batch_pb2.CODEC_LZ4,
    "zstd": batch_pb2.CODEC_ZSTD,
}


@dataclass(frozen=True, slots=True)
class ProducerOptions:
    """The options of AsyncClient.producer()."""

    delivery_timeout_ms: int = 120_000  # from send() to acknowledgement, all retries included
    max_batch_size: int = MIB  # larger batches are no cheaper per record, and are always read whole
    buffer_memory: int = 32 * MIB
    compression_type: str | None = None  # None | "lz4" | "zstd"
    enable_idempotence: bool = True
    max_record_size: int = RECORD_BYTES_MAX
    linger_ms: int = 0  # how long a record may wait for others, if nothing is in flight
    exit_flush_ms: int | None = None  # limits the wait when the program ends without close()
    # The core does not use the remaining options; AsyncProducer does.
    partitioner: Partitioner | None = None
    on_delivery: OnDelivery | None = None
    key_serializer: Callable[[Any], bytes] | None = None
    value_serializer: Callable[[Any], bytes] | None = None

    def __post_init__(self) -> None:
        if self.compression_type not in CODECS:
            raise errors.UnknownOption(
                f"compression_type: expected None, 'lz4' or 'zstd', got {self.compression_type!r}"
            )
        try:
            load_codec(CODECS[self.compression_type])
        except MissingExtra as error:
            raise errors.MissingExtra(f"compression_type: {error}") from error
        idempotent: object = self.enable_idempotence
        if not isinstance(idempotent, bool):
            raise errors.UnknownOption(f"enable_idempotence: expected True or False, got {shown(idempotent)}")
        for name in ("partitioner", "on_delivery", "key_serializer", "value_serializer"):
            callback(name, getattr(self, name))
        positive = ("delivery_timeout_ms", "max_batch_size", "buffer_memory", "max_record_size")
        check_numbers(self, {**dict.fromkeys(positive, 1), "linger_ms": 0})
        if self.exit_flush_ms is not None:
            check_numbers(self, {"exit_flush_ms": 0})
        if self.max_batch_size > LARGEST_BATCH_BYTES:
            raise errors.UnknownOption(
                f"max_batch_size: expected 1 to {LARGEST_BATCH_BYTES}, got {self.max_batch_size}"
            )

    def check_size(self, value: bytes | None, key: bytes | None, headers: Headers) -> int:
        """Return the total bytes of a record's key, value and headers. Raises RecordTooLarge."""
        size = (len(value) if value else 0) + (len(key) if key else 0)
        for name, content in headers:
            size += len(name.encode()) + len(content)
        if size > self.max_record_size:
            raise errors.RecordTooLarge(
                f"key, value and headers may total at most {self.max_record_size} bytes, got {size}"
            )
        return size
