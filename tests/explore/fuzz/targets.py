"""The fuzz targets: every decoder of bytes from a network or a disk.

A target takes any bytes. It gives a value, or raises one of its documented errors; anything else is a
defect. While it runs it may allocate its bound and a small multiple of what it was given, whatever the bytes
claim.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import DecodeError

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.data_directory import COMPLETE, DirectoryRefused, Identity
from quorumlog.node.kafka.apis import APIS
from quorumlog.node.kafka.codec.reader import BadRequest, Cursor, reader_of
from quorumlog.node.kafka.codec.schema import message_class
from quorumlog.node.peers.forwarding import decode_caller
from quorumlog.node.requests.call import parse
from quorumlog.proto import batch_pb2, entry_pb2, error_details, service_pb2
from quorumlog.proto.batch import (
    BatchError,
    ParsedBatch,
    Record,
    check_batch_header,
    decode_batch,
    encode_batch,
    encode_values,
)
from quorumlog.proto.checksum import crc32c, masked
from quorumlog.proto.entry import BadEntry, command_fragment, entry_parts, parse_entry
from quorumlog.proto.identity import BadIdentity, identify
from quorumlog.proto.kafka import records as kafka_records
from quorumlog.proto.kafka import validation
from quorumlog.proto.peer_pb2 import AppendEntries, Hello, PeerMessage
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.request_limits import LimitExceeded, check_in_steps
from quorumlog.proto.token import BadToken, Token
from quorumlog.proto.wire import frames as client_wire
from quorumlog.proto.wire.frames import Splitter
from quorumlog.raft.base.errors import CorruptHardState
from quorumlog.raft.hard_state import Saved
from quorumlog.raft.network.wire import ATTACHMENT_BYTES_MAX, Decoder, WireError, encode
from quorumlog.storage.errors import Corrupt, UnknownVersion, WrongIdentity
from quorumlog.storage.format import (
    FRAME_SUMMED_BYTES,
    INDEX_HEADER,
    INDEX_HEADER_BYTES,
    MANIFEST,
    OFFSET_INDEX_DIRECTORY,
    OFFSET_INDEX_HEADER,
    OFFSET_INDEX_HEADER_BYTES,
    OFFSET_INDEX_ROW,
    OFFSET_INDEX_ROW_NUMBER,
    SEGMENT_HEADER,
    SEGMENT_HEADER_BYTES,
    SNAPSHOT_HEADER,
    SYNCED_SLOT,
    SYNCED_SLOT_POSITIONS,
)
from quorumlog.storage.format.frame import (
    BadFrame,
    Frame,
    count_frames,
    decode_frames,
    indexes_of_kind,
)
from quorumlog.storage.format.manifest import LogIdentity, Manifest
from quorumlog.storage.format.offset_index import ActiveOffsetIndex, BatchRow
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.snapshot import decode_snapshot, encode_snapshot
from quorumlog.storage.format.watermark import ReadSlots, encode_slot
from quorumlog.storage.index import Index
from quorumlog.storage.mapped_index import MappedIndex
from tests.support.kafka import wire as kafka_wire
from tests.support.kafka.versions import versions
from tests.support.raft.short_messages import expand
from tests.support.storage.model import parse_frames

MIB = 1024 * 1024
IDENTITY = LogIdentity(b"fuzzed cluster!!", 0)
_SUM = struct.Struct("<I")
_TOKEN = Token.of(b"b" * 16, {0: 1000, 7: 2**40})
_KAFKA_REQUESTS = [(api.name, version) for api in APIS.values() for version in versions(api.name)]


@dataclass(frozen=True, slots=True)
class Target:
    """One decoder. `seal` mends the checksums of changed bytes, so that what lies behind them is reached."""

    name: str
    decode: Callable[[bytes], object]
    errors: tuple[type[Exception], ...]
    samples: Sequence[bytes]
    seal: Callable[[bytearray], None] | None = None
    allocates: int = MIB  # besides four times what it is given


# Samples: one of each shape.


def _frames() -> bytes:
    out, chain = bytearray(), 7
    for index, payload in enumerate((b"", b"payload", bytes(300)), 5):
        frame = Frame.build(index, 3, 0x10, (payload,), 0, chain)
        chain = frame.chain
        out += frame.header + b"".join(map(bytes, frame.parts))
    return bytes(out)


def _batches() -> list[bytes]:
    records = [
        Record(b"value", b"key", (("h", b"1"), ("h", b"2")), 1000),
        Record(None, b"", (), 999),
        Record(b"", None, (), 1001),
    ]
    made = [encode_batch(records), encode_values([b"x" * 40] * 50, 5)]
    made += [
        encode_batch([Record(b"a" * 400)] * 20, codec)
        for codec in (batch_pb2.CODEC_LZ4, batch_pb2.CODEC_ZSTD)
    ]
    return [_joined(header, body) for header, body in made]


def _joined(header: batch_pb2.BatchHeader, body: bytes) -> bytes:
    raw = header.SerializeToString()
    return bytes((len(raw),)) + raw + body


def _split(raw: bytes) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Return a header that describes its body correctly, so that the decoder reads the body."""
    size = raw[0] if raw else 0
    header = batch_pb2.BatchHeader()
    try:
        header.ParseFromString(raw[1 : 1 + size])
    except Exception as error:
        raise BadEntry(str(error)) from error
    return header, raw[1 + size :]


def _true_header(raw: bytearray) -> None:
    try:
        header, body = _split(bytes(raw))
    except BadEntry:
        return
    header.body_size, header.body_crc32c = len(body), crc32c(body)
    again = header.SerializeToString()
    if len(again) < 256:
        raw[:] = bytes((len(again),)) + again + body


def _view() -> bytes:
    offset_index = ActiveOffsetIndex(1)
    offset_index.ensure(7, 0)
    offset_index.ensure(7, 1, 40)
    header, body = encode_values([b"x"] * 3, 5)
    for number in range(4):
        offset_index.add(
            7, 0, BatchRow.of(header, 2 + number, 3 * number, 10 + number, 5000 + number * len(body))
        )
    return offset_index.to_bytes(9)


def _page() -> bytes:
    page = bytearray(SEGMENT_HEADER_BYTES)
    fixed = SegmentHeader(9, 2, 77, 1, 2).encode(IDENTITY)
    page[: len(fixed)] = fixed
    for sequence, at in zip((4, 5), SYNCED_SLOT_POSITIONS, strict=True):
        slot = encode_slot(9, sequence, SEGMENT_HEADER_BYTES + sequence, sequence % 3)
        page[at : at + len(slot)] = slot
    return bytes(page)


def _entry() -> bytes:
    append = entry_pb2.Append(topic_id=2, partition=0, batch=encode_values([b"x"], 5)[0])
    command = entry_pb2.Command(operations=[entry_pb2.Operation(append=append)])
    return b"".join(entry_parts(5, 1, [command_fragment(command)] * 3, [b"body"]))


def _messages() -> list[bytes]:
    hello = PeerMessage(hello=Hello(protocol=1, cluster_id=b"c" * 16, node_id="n1", directory_id=b"d" * 16))
    append = PeerMessage(term=3, append_entries=AppendEntries(previous_index=4, count=3))
    return [b"".join(map(bytes, encode(*each))) for each in ((hello, []), (append, [_frames()]))]


def _kafka_requests() -> list[bytes]:
    """One for each version of each API key. The first byte says which."""
    samples = []
    for number, (api, version) in enumerate(_KAFKA_REQUESTS):
        reader_of(message_class(api, version, "Request"))  # now, so that the import counts as no allocation
        values = {"name": "name", "records": b"records"}
        fields = kafka_wire.filled(kafka_wire.message_class(api, version, "Request"), values)
        samples.append(bytes((number,)) + kafka_wire.body(api, version, **fields))
    return samples


def _kafka_batches() -> list[bytes]:
    records = [kafka_wire.Record(b"value" * 9, b"key", 1000, (("h", b"1"), ("h", None))), None, b""]
    samples = [kafka_wire.batch(*records, codec=codec, producer=(7, 0, 0)) for codec in range(5)]
    block = samples[2][kafka_records.PREFIX.size + kafka_records.HEAD.size :]
    xerial = b"\x82SNAPPY\x00" + struct.pack(">iii", 1, 1, len(block)) + block
    return [*samples, kafka_wire.batch(*records, attributes=2, packed=xerial)]


# Sums in the right places.


def _seal_at(size: int) -> Callable[[bytearray], None]:
    """Mend the masked sum that follows the first `size` bytes."""

    def seal(raw: bytearray) -> None:
        if len(raw) >= size + _SUM.size:
            _SUM.pack_into(raw, size, masked(crc32c(bytes(raw[:size]))))

    return seal


def _seal_end(raw: bytearray) -> None:
    if len(raw) >= _SUM.size:
        _SUM.pack_into(raw, len(raw) - _SUM.size, masked(crc32c(bytes(raw[: -_SUM.size]))))


def _seal_message(raw: bytearray) -> None:
    if len(raw) >= 12:
        size = int.from_bytes(raw[:4], "little")
        _SUM.pack_into(raw, 8, crc32c(bytes(raw[12 : 12 + size])))


def _seal_view(raw: bytearray) -> None:
    """Tables, directory and header: all sums there are, so that nonsense is believed."""
    if len(raw) < OFFSET_INDEX_HEADER_BYTES:
        return
    fields = list(OFFSET_INDEX_HEADER.unpack_from(raw))
    fields[8] = len(raw)
    end = min(len(raw), OFFSET_INDEX_HEADER_BYTES + fields[9] * OFFSET_INDEX_DIRECTORY.size)
    for at in range(
        OFFSET_INDEX_HEADER_BYTES, end - OFFSET_INDEX_DIRECTORY.size + 1, OFFSET_INDEX_DIRECTORY.size
    ):
        entry = list(OFFSET_INDEX_DIRECTORY.unpack_from(raw, at))
        size = entry[2] * OFFSET_INDEX_ROW.size + (entry[4] - entry[3]) * OFFSET_INDEX_ROW_NUMBER.size
        entry[6] = crc32c(bytes(raw[entry[5] : entry[5] + size]))
        OFFSET_INDEX_DIRECTORY.pack_into(raw, at, *entry)
    fields[10] = crc32c(bytes(raw[OFFSET_INDEX_HEADER_BYTES:end]))
    OFFSET_INDEX_HEADER.pack_into(raw, 0, *fields)
    _seal_at(OFFSET_INDEX_HEADER.size)(raw)


def _seal_index(raw: bytearray) -> None:
    if len(raw) >= INDEX_HEADER_BYTES:
        fields = list(INDEX_HEADER.unpack_from(raw))
        fields[7] = crc32c(bytes(raw[INDEX_HEADER_BYTES:]))
        INDEX_HEADER.pack_into(raw, 0, *fields)
        _seal_at(INDEX_HEADER.size)(raw)


def _seal_kafka_batch(raw: bytearray) -> None:
    if len(raw) >= (start := kafka_records.PREFIX.size):
        raw[:start] = kafka_records.prefix(0, len(raw) - start, crc32c(bytes(raw[start:])))


# Decoders.


def _decode_wire(raw: bytes) -> object:
    decoder, position, messages = Decoder(), 0, []
    while position < len(raw):
        buffer = decoder.buffer()
        count = min(len(buffer), len(raw) - position)
        buffer[:count] = raw[position : position + count]
        messages += decoder.received(count)
        position += count
    for decoded, attachment in messages:
        message = expand(decoded, bool(attachment)) if isinstance(decoded, tuple) else decoded
        if attachment is not None and message.WhichOneof("message") == "append_entries":
            decode_frames(bytes(attachment), message.append_entries.previous_index + 1)
    return messages


def _decode_client_wire(raw: bytes) -> object:
    splitter, frames = Splitter(), []
    for begin in range(0, len(raw), 11):
        frames += splitter.feed(raw[begin : begin + 11])
    return [(kind, number, _parsed(service_pb2.WireHello, payload)) for kind, number, payload in frames]


def _decode_stranger(raw: bytes) -> object:
    decoder = Decoder(0)
    count = min(len(decoder.buffer()), len(raw))
    decoder.buffer()[:count] = raw[:count]
    return decoder.received(count)


def _decode_batch(raw: bytes) -> object:
    header, body = _split(raw)
    columns = decode_batch(header, body)
    return columns.records()


def _check_sent_batch(raw: bytes) -> object:
    header, body = _split(raw)
    check_batch_header(header, body)
    return header


def _decode_view(raw: bytes) -> object:
    offset_index = MappedIndex(memoryview(raw), "fuzzed.view")
    found: list[object] = []
    for (topic_id, partition), next_offset in list(offset_index.partitions())[:50]:
        first = offset_index.first_offset(topic_id, partition)
        found.append(offset_index.next_offset(topic_id, partition))
        if first is not None and first < next_offset:
            found.append(offset_index.rows(topic_id, partition, first, MIB, 10))
            found.append(offset_index.row_at_time(topic_id, partition, 11))
    return found


class _Bytes:
    """storage.disk.files.File, as far as an index reads it."""

    def __init__(self, raw: bytes) -> None:
        self._raw = raw

    def size(self) -> int:
        return len(self._raw)

    def pread(self, size: int, position: int) -> bytes:
        return self._raw[position : position + size]


def _decode_index(raw: bytes) -> object:
    index = Index.load(_Bytes(raw), 5)  # type: ignore[arg-type]
    return None if index is None else [index.slot(index.base + number) for number in range(index.count)]


def _identify(raw: bytes) -> object:
    return identify("c", raw.decode("utf-8", "surrogateescape").split("\0"), "name")


def _requests(raw: bytes) -> object:
    kind = service_pb2.ProduceRequest if len(raw) % 2 else service_pb2.FetchStreamRequest
    try:
        list(check_in_steps(kind, raw))  # parse() checks only large requests
    except (DecodeError, LimitExceeded):
        return None
    return _parsed(kind, raw)


def _parsed(kind, raw):
    parsing = parse(kind, raw)
    try:
        while True:
            parsing.send(None)
    except StopIteration as done:
        return done.value


def _read_kafka_request(raw: bytes) -> object:
    api, version = _KAFKA_REQUESTS[raw[0] % len(_KAFKA_REQUESTS) if raw else 0]
    return reader_of(message_class(api, version, "Request"))(Cursor(raw, 1))


def _decode_kafka_batch(raw: bytes) -> object:
    """What the listener accepts, native readers decode, and redaction thins."""
    header, body = validation.checked(memoryview(raw), BATCH_BYTES_MAX)
    is_valid = False
    with suppress(BatchError):
        validation.check_records(body)
        is_valid = True
    try:
        ParsedBatch(header, body)
    except BatchError:
        assert not is_valid, "readers must be able to decode every batch that Produce accepts"
        raise
    return decode_batch(header, body).records(), kafka_records.filter_records(body, [0])


TARGETS = {
    target.name: target
    for target in (
        Target(
            "frames",
            lambda raw: (decode_frames(raw, 5), count_frames(raw, 5), indexes_of_kind(raw, 5, 0x11),
                         parse_frames(raw, expect_index=5, previous_chain=7, previous_term=3)),
            (BadFrame,), [_frames()], _seal_at(FRAME_SUMMED_BYTES),
        ),
        Target(
            "wire", _decode_wire, (WireError, BadFrame), _messages(), _seal_message,
            ATTACHMENT_BYTES_MAX + MIB,
        ),
        Target(
            "client_wire", _decode_client_wire, (client_wire.BadFrame, Refusal),
            [client_wire.HEADER.pack(6, 1, 0) + b"\x08\x01\x2a\x02n1" + client_wire.HEADER.pack(0, 12, 3)],
        ),
        Target("stranger", _decode_stranger, (WireError,), _messages(), _seal_message),
        Target("batch", _decode_batch, (BatchError, BadEntry), _batches(), _true_header, 4 * BATCH_BYTES_MAX),
        Target("sent_batch", _check_sent_batch, (BatchError, BadEntry), _batches(), _true_header),
        Target("kafka_request", _read_kafka_request, (BadRequest,), _kafka_requests(), allocates=2 * MIB),
        Target(
            "kafka_batch", _decode_kafka_batch, (BatchError,), _kafka_batches(), _seal_kafka_batch,
            2 * kafka_records.UNPACKED_BYTES_MAX,
        ),
        Target("entry", parse_entry, (BadEntry,), [_entry()]),
        Target("request", _requests, (Refusal,), [service_pb2.ProduceRequest(
            batches=[service_pb2.TopicBatch(topic="t", body=b"b")]).SerializeToString()]),
        Target("error_details", error_details.unpack, (), [
            error_details.pack(9, "n2 leads", "NOT_LEADER", {"leader_id": "n2", "term": "7"})]),
        Target("caller", decode_caller, (Refusal,), [b"name\nproduce\nadmin"]),
        Target("token", lambda raw: str(Token.parse(raw).merged(_TOKEN)), (BadToken,), [_TOKEN]),
        Target("identity", _identify, (BadIdentity,), [b"quorumlog://c/client/x\0quorumlog://c/role/admin"]),
        Target(
            "manifest", lambda raw: Manifest.decode(raw, IDENTITY), (Corrupt, UnknownVersion, WrongIdentity),
            [Manifest.initial(IDENTITY).encode(IDENTITY)], _seal_at(MANIFEST.size),
        ),
        Target(
            "state", lambda raw: decode_snapshot(raw, 5, "fuzzed.state"), (Corrupt, UnknownVersion),
            [encode_snapshot(5, b"the state")], _seal_at(SNAPSHOT_HEADER.size),
        ),
        Target("view", _decode_view, (Corrupt, UnknownVersion), [_view()], _seal_view),
        Target(
            "index", _decode_index, (), [Index.encode(5, [(4096, 60, 1), (4156, 70, 2)], 99)],
            _seal_index,
        ),
        Target(
            "header", lambda raw: SegmentHeader.decode(raw, IDENTITY, 9, "fuzzed.log"),
            (Corrupt, UnknownVersion, WrongIdentity), [_page()], _seal_at(SEGMENT_HEADER.size),
        ),
        Target("slots", lambda raw: ReadSlots(raw.ljust(SEGMENT_HEADER_BYTES, b"\0"), 9), (), [_page()]),
        Target(
            "hard_state", lambda raw: Saved.decode(Path("fuzzed"), raw), (CorruptHardState,),
            [Saved(7, "n1", True, b"d" * 16).encode(), Saved().encode()], _seal_end,
        ),
        Target(
            "node_id", lambda raw: Identity.decode(Path("fuzzed"), raw), (DirectoryRefused,),
            [Identity("n1", "c", b"d" * 16, COMPLETE).encode()],
        ),
    )
}  # fmt: skip
assert SYNCED_SLOT.size < SEGMENT_HEADER_BYTES
