"""JSON forms of a record: a preview for lists, and a detailed one."""

from __future__ import annotations

import base64
import codecs
import re
from typing import Any, Final

from quorumlog.proto import service_pb2
from quorumlog.proto.batch import ENCODING_KAFKA, Record
from quorumlog.proto.dead_letters import REASON_HEADER
from quorumlog.proto.kafka import compression, records

FULL_VALUE_BYTES: Final = 1024 * 1024
_FULL_KEY_BYTES: Final = 4096  # also the limit for a header's value
_FULL_HEADERS: Final = 100
_VALUE_BYTES: Final = 1024
_KEY_BYTES: Final = 256
_HEADERS: Final = 8

_BINARY = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")

Json = dict[str, Any]


def record_preview(partition: int, offset: int, record: Record) -> Json:
    """Return a record with its key, value and headers truncated. A dead letter also has its reason."""
    reason = next((value for name, value in reversed(record.headers) if name == REASON_HEADER), None)
    return {
        **({} if reason is None else {"dead_reason": reason[:_VALUE_BYTES].decode(errors="replace")}),
        "partition": partition,
        "offset": offset,
        "time_ms": record.timestamp_ms,
        "key": preview(record.key, _KEY_BYTES),
        "value": preview(record.value, _VALUE_BYTES),
        "headers": [
            [name[:_KEY_BYTES], preview(value, _KEY_BYTES)] for name, value in record.headers[:_HEADERS]
        ],
    }


def record_detail(partition: int, offset: int, record: Record) -> Json:
    """Return a record's raw bytes in base64, up to generous limits. The browser decodes them."""
    return {
        "partition": partition,
        "offset": offset,
        "time_ms": record.timestamp_ms,
        "key": _encoded(record.key, _FULL_KEY_BYTES),
        "value": _encoded(record.value, FULL_VALUE_BYTES),
        "header_count": len(record.headers),
        "headers": [
            [name[:_KEY_BYTES], _encoded(value, _FULL_KEY_BYTES)]
            for name, value in record.headers[:_FULL_HEADERS]
        ],
    }


def origin_of(batch: service_pb2.FetchedBatch) -> Json:
    """Return the encoding and codec of a Kafka batch; nothing for a native one."""
    if batch.header.encoding != ENCODING_KAFKA:
        return {}
    codec = records.head_of(batch.body).attributes & records.CODEC_BITS
    return {"encoding": "kafka", "codec": compression.NAMES[codec]}


def preview(data: bytes | None, limit: int) -> Json | None:
    """Return the start of a key or value: as text if it is valid text, otherwise in hexadecimal."""
    if data is None:
        return None
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(data[:limit], final=len(data) <= limit)
    except UnicodeDecodeError:
        text = "\0"
    if _BINARY.search(text):
        return {"hex": data[: limit // 8].hex(" "), "size": len(data)}
    return {"text": text, "size": len(data), "cut": len(data) > limit}


def _encoded(data: bytes | None, limit: int) -> Json | None:
    return None if data is None else {"base64": base64.b64encode(data[:limit]).decode(), "size": len(data)}
