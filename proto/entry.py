"""The payload format of a Raft entry that holds commands: a header, then the bodies of its record batches.

    +---------+-------------+--------+--------+-- - -
    | u32 LE  | EntryHeader | body 0 | body 1 |
    | size s  | s bytes     |        |        |
    +---------+-------------+--------+--------+-- - -
    0         4             4 + s

The header lists the commands. The bodies follow in the order of the append commands, so a reader can compute
a body's position from the sizes in the header, and read only that body.

Protobuf parses concatenated messages as one merged message. So each command is serialized once, on arrival,
and the header is built by concatenating those bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from functools import lru_cache
from itertools import chain
from typing import cast

from google.protobuf.message import DecodeError

from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import ENCODING_COLUMNS
from quorumlog.proto.batch_pb2 import BatchHeader, Codec
from quorumlog.proto.checksum import Buffer
from quorumlog.proto.encode import varint
from quorumlog.proto.packed import PackedColumns

_SIZE = struct.Struct("<I")
SIZE_BYTES = _SIZE.size
_CHECKSUM = struct.Struct("<I")


class UnknownEntry(Exception):
    """A newer quorumlog wrote this entry. Continuing would make this node's state diverge."""

    def __str__(self) -> str:
        return f"{super().__str__()}: a newer quorumlog wrote this log; install that version, or a later one"


class BadEntry(ValueError):
    """The bytes are not the payload of an entry."""


def command_fragment(command: entry_pb2.Command) -> bytes:
    """Serialize an EntryHeader with one command. Concatenating such bytes gives a header with several."""
    return entry_pb2.EntryHeader(commands=[command]).SerializeToString()


def append_fragment(topic_id: int, partition: int, batch_header: bytes) -> bytes:
    """Serialize an EntryHeader whose only command appends one batch, given that batch's header bytes."""
    return _before_batch(topic_id, partition, len(batch_header)) + batch_header


@lru_cache(maxsize=4096)
def _before_batch(topic_id: int, partition: int, size: int) -> bytes:
    head = _before_append(topic_id, partition, size)
    return b"\x1a" + varint(len(head) + size) + head  # EntryHeader.commands


def appends_fragment(topic_ids: Sequence[int], columns: PackedColumns) -> bytes:
    """Serialize an EntryHeader whose only command appends these batches. `topic_ids` is by topic index.

    The result parses as that of `command_fragment` would. It is joined from cached pieces, because building
    three messages for each batch takes several times as long.
    """
    fields = zip(
        map(_count_fields, columns.codecs, columns.counts),
        map(_timestamp_fields, columns.first_timestamps_ms, columns.last_timestamps_ms),
        map(_producer_fields, columns.producer_ids, columns.producer_epochs),
        map(_sequence_field, columns.sequences),
        map(_CHECKSUM.pack, columns.body_crc32cs),
        map(_size_field, map(len, columns.bodies)),
        strict=True,
    )
    headers = list(map(b"".join, fields))
    ids = map(topic_ids.__getitem__, columns.topic_indexes)
    heads = map(_before_append, ids, columns.partitions, map(len, headers))
    command = b"".join(chain.from_iterable(zip(heads, headers, strict=True)))
    return b"\x1a" + varint(len(command)) + command  # EntryHeader.commands


@lru_cache(maxsize=4096)
def _before_append(topic_id: int, partition: int, size: int) -> bytes:
    """Return the start of a Command with one append, up to its batch header of `size` bytes."""
    head = (
        entry_pb2.Append(topic_id=topic_id, partition=partition).SerializeToString() + b"\x1a" + varint(size)
    )
    for tag in (b"\x0a", b"\x0a"):  # Operation.append, Command.operations
        head = tag + varint(len(head) + size) + head
    return head


@lru_cache(maxsize=1024)
def _count_fields(codec: int, count: int) -> bytes:
    header = BatchHeader(encoding=ENCODING_COLUMNS, codec=cast("Codec", codec), count=count, span=count)
    return header.SerializeToString()


@lru_cache(maxsize=256)
def _timestamp_fields(first_ms: int, last_ms: int) -> bytes:
    return BatchHeader(first_timestamp_ms=first_ms, last_timestamp_ms=last_ms).SerializeToString()


@lru_cache(maxsize=1024)
def _producer_fields(producer_id: int, epoch: int) -> bytes:
    return BatchHeader(producer_id=producer_id, producer_epoch=epoch).SerializeToString()


@lru_cache(maxsize=1024)
def _sequence_field(sequence: int) -> bytes:
    """Return BatchHeader.sequence, and the tag of the checksum, which follows it."""
    return b"\x48" + varint(sequence) + b"\x55"


@lru_cache(maxsize=1024)
def _size_field(body_size: int) -> bytes:
    return b"\x58" + varint(body_size)


def entry_parts(
    time_ms: int, feature_level: int, fragments: Sequence[bytes], bodies: Sequence[bytes]
) -> list[bytes]:
    """Return an entry's payload as byte strings: first the size-prefixed header, then the batch bodies."""
    prefix = entry_pb2.EntryHeader(time_ms=time_ms, feature_level=feature_level).SerializeToString()
    header = prefix + b"".join(fragments)
    return [_SIZE.pack(len(header)) + header, *bodies]


def parse_entry(payload: Buffer) -> tuple[entry_pb2.EntryHeader, int]:
    """Parse an entry's payload: return its header, and the position of its first batch body."""
    if len(payload) < SIZE_BYTES:
        raise BadEntry(f"entry payload: expected at least {SIZE_BYTES} bytes, got {len(payload)}")
    (size,) = _SIZE.unpack_from(payload)
    end = SIZE_BYTES + size
    if end > len(payload):
        raise BadEntry(f"entry header size: expected at most {len(payload) - SIZE_BYTES}, got {size}")
    try:
        header = entry_pb2.EntryHeader.FromString(bytes(payload[SIZE_BYTES:end]))
    except DecodeError as error:
        raise BadEntry(f"header: {error}") from error
    return header, end
