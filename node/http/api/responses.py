"""Converts responses to JSON of one line, in slices."""

from __future__ import annotations

from base64 import b64encode, urlsafe_b64encode
from json.encoder import encode_basestring
from typing import Final

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.http.api.fields import BASE64_SUFFIX, Encoding
from quorumlog.node.http.api.scanner import STEP_US, Scanner
from quorumlog.node.service.records.cursor import covers_topic
from quorumlog.proto.records_pb2 import ConsumeRecordsResponse, ProduceRecordsResponse, Record

_SLICE_CHARACTERS: Final = 1 << 16
_BYTES_PER_US: Final = 128
# JSON has the first two only between tokens, and the others only in strings. Some clients split lines at all.
_LINE_BREAKS: Final = (
    (b"\n", b" "),
    (b"\r", b" "),
    ("\u0085".encode(), rb"\u0085"),
    ("\u2028".encode(), rb"\u2028"),
    ("\u2029".encode(), rb"\u2029"),
)


async def produced_json(raw: bytes, permit: Permit) -> bytearray:
    """Convert a ProduceRecordsResponse."""
    response = ProduceRecordsResponse.FromString(raw)
    if response.producer_id:
        return bytearray(b'{"producer_id":"%b"}\n' % _opaque(response.producer_id))
    out = bytearray(b'{"positions":[')
    for position in response.positions:
        out += b'{"partition":%d,"offset":%d},' % (position.partition, position.offset)
        await permit.spend(1)
    _end_list(out)
    duplicate = b"true" if response.duplicate else b"false"
    out += b',"token":"%b","duplicate":%b}\n' % (_opaque(response.token), duplicate)
    return out


async def consumed_json(raw: bytes, encoding: Encoding, permit: Permit) -> bytearray:
    """Convert a ConsumeRecordsResponse."""
    response = ConsumeRecordsResponse.FromString(raw)
    out = bytearray(b'{"records":[')
    for record in response.records:
        await add_record(out, record, encoding, permit)
        out += b","
    _end_list(out)
    has_several = response.partition_count > 1 and covers_topic(response.cursor)
    offsets = () if has_several else ("next_offset", "start_offset", "end_offset")
    for name in (*offsets, "partition_count"):
        out += b',"%b":%d' % (name.encode(), getattr(response, name))
    if response.cursor:
        caught_up = b"true" if response.caught_up else b"false"
        out += b',"cursor":"%b","caught_up":%b' % (response.cursor.encode(), caught_up)
    if response.deletes_since:
        out += b',"deletes_since":"%b"' % _opaque(response.deletes_since)
    if response.HasField("key"):
        await _add_field(out, b"key", response.key, _plain(encoding), permit)
    out += b',"topic_id":"%d","token":"%b"}\n' % (response.topic_id, _opaque(response.token))
    return out


async def add_record(out: bytearray, record: Record, encoding: Encoding, permit: Permit) -> None:
    """Append a record's object. A null key or value is left out, because a JSON value can be null."""
    plain = _plain(encoding)
    out += b'{"partition":%d,"offset":%d' % (record.partition, record.offset)
    if record.HasField("key"):
        await _add_field(out, b"key", record.key, plain, permit)
    if record.HasField("value"):
        await _add_field(out, b"value", record.value, encoding, permit)
    out += b',"timestamp_ms":%d,"headers":[' % record.timestamp_ms
    for header in record.headers:
        out += b'{"name":'
        await _add_string(out, header.name, permit)
        await _add_field(out, b"value", header.value, plain, permit)
        out += b"},"
    _end_list(out)
    out += b"}"
    await permit.spend(STEP_US)


def _plain(encoding: Encoding) -> Encoding:
    """Return the encoding of keys and headers."""
    return Encoding.TEXT if encoding is Encoding.JSON else encoding


async def _add_field(out: bytearray, name: bytes, data: bytes, encoding: Encoding, permit: Permit) -> None:
    """Append bytes in the encoding, or else as base64 under another name."""
    try:
        if encoding is Encoding.TEXT:
            text = data.decode()
            out += b',"%b":' % name
            await _add_string(out, text, permit)
            return
        if encoding is Encoding.JSON:
            scanner = Scanner(data, permit)
            value = await scanner.value()
            scanner.end()
            out += b',"%b":%b' % (name, _one_line(value))
            return
    except ValueError:
        name += BASE64_SUFFIX.encode()
    out += b',"%b":"%b"' % (name, b64encode(data))
    await permit.spend(len(data) // _BYTES_PER_US)


async def _add_string(out: bytearray, text: str, permit: Permit) -> None:
    out += b'"'
    for start in range(0, len(text), _SLICE_CHARACTERS):
        escaped = encode_basestring(text[start : start + _SLICE_CHARACTERS])[1:-1].encode()
        out += escaped if text.isascii() else _one_line(escaped)
        await permit.spend(len(escaped) // _BYTES_PER_US)
    out += b'"'
    await permit.spend(STEP_US)


def _one_line(json: bytes) -> bytes:
    for line_break, replacement in _LINE_BREAKS:
        json = json.replace(line_break, replacement)
    return json


def _end_list(out: bytearray) -> None:
    if out.endswith(b","):
        del out[-1]
    out += b"]"


def _opaque(data: bytes) -> bytes:
    return urlsafe_b64encode(data).rstrip(b"=")
