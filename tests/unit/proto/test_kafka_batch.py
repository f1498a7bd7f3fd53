"""Encoding 2: Kafka batches are decoded, thinned and translated like any other."""

import random
import struct

import cramjam
import pytest
import zstandard

from quorumlog.node.reading.conversion import as_columnar
from quorumlog.proto.batch import (
    BadBatch,
    ParsedBatch,
    Record,
    check_batch_header,
    decode_batch,
    with_records,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.codec import BadBody
from quorumlog.proto.kafka import compression, records
from quorumlog.proto.protocol import BATCH_BYTES_MAX, MIB
from quorumlog.storage.format.offset_index import BatchRow
from tests.support.kafka_batches import kafka_batch, read_kafka

CODECS = pytest.mark.parametrize("codec", range(5), ids=compression.NAMES)


def some_records(count, seed=1):
    draw = random.Random(seed)
    return [
        Record(
            draw.choice([None, b"", b"value %d " % number * draw.randrange(40)]),
            draw.choice([None, b"", b"key %d" % number]),
            draw.choice([(), (("é", b""), ("é", b"again"))]),
            draw.randrange(2**41),
        )
        for number in range(count)
    ]


def batch_of(given, codec):
    """kafka-python needs other packages for snappy and lz4, so the records are compressed here."""
    header, body = kafka_batch(given)
    head, plain = records.head_of(body), body[records.HEAD.size :]
    body = records.HEAD.pack(*head._replace(attributes=codec)) + compression.compress(codec, plain)
    header.body_size, header.body_crc32c = len(body), crc32c(body)
    return header, body


@CODECS
def test_a_batch_decodes_to_its_records(codec):
    given = some_records(300)
    header, body = batch_of(given, codec)
    assert decode_batch(header, body).records() == given
    assert ParsedBatch(header, body).between(7, 90).records() == given[7:90]


@CODECS
def test_thinning_keeps_offsets_codec_and_producer(codec):
    given = some_records(300)
    header, body = with_records(*with_records(*batch_of(given, codec), range(1, 300, 2)), [0, 5, 70])
    columns = decode_batch(header, body)
    assert (list(columns.offset_deltas), header.span) == ([1, 11, 141], 300)
    assert columns.records() == [given[1], given[11], given[141]]
    assert records.head_of(body) == records.head_of(batch_of(given, codec)[1])._replace(records=3)


@pytest.mark.parametrize("codec", [compression.NONE, compression.GZIP])
def test_a_kafka_client_reads_a_thinned_batch_with_its_null_header(codec):
    given = [Record(b"v" * 200, b"%d" % number, (("null", None),), number) for number in range(4)]
    header, body = with_records(*kafka_batch(given, codec), [1, 2])
    assert read_kafka(records.prefix(50, len(body), header.body_crc32c) + body) == [
        (50 + number, number, b"%d" % number, b"v" * 200, (("null", None),)) for number in (1, 2)
    ]
    assert decode_batch(header, body).headers == {0: (("null", b""),), 1: (("null", b""),)}


def test_frames_as_java_clients_write_them_are_read():
    plain = b"record " * 20_000
    blocks = [
        bytes(cramjam.snappy.compress_raw(plain[at : at + 32_768])) for at in range(0, len(plain), 32_768)
    ]
    xerial = b"\x82SNAPPY\x00" + struct.pack(">ii", 1, 1)
    xerial += b"".join(struct.pack(">i", len(block)) + block for block in blocks)
    assert compression.decompress(compression.SNAPPY, xerial, MIB) == plain
    unsized = zstandard.ZstdCompressor(write_content_size=False).compress(plain)
    assert compression.decompress(compression.ZSTD, unsized, MIB) == plain


@pytest.mark.parametrize("codec", range(1, 5), ids=compression.NAMES[1:])
def test_a_bomb_is_refused(codec):
    packed = compression.compress(codec, bytes(MIB + 1))
    assert len(compression.decompress(codec, packed, MIB + 1)) == MIB + 1
    with pytest.raises(BadBody):
        compression.decompress(codec, packed, MIB)


def test_native_produce_refuses_the_encoding():
    with pytest.raises(BadBatch, match="encoding"):
        check_batch_header(*kafka_batch(some_records(1)))


def translated(header, body, offset=100):
    """Return offsets and records as a reader gets them that continues where each response ends."""
    row, found = BatchRow.of(header, 1, 100, 0, 0), []
    while offset < row.next_offset:
        batches, cut_at = as_columnar([(row, body)], offset)
        for piece, packed in batches:
            assert piece.base_offset <= offset < piece.next_offset
            assert len(packed) <= BATCH_BYTES_MAX
            columns = decode_batch(piece.header(), packed)
            pairs = zip(columns.offset_deltas, columns.records(), strict=True)
            found += [(piece.base_offset + d, each) for d, each in pairs if piece.base_offset + d >= offset]
            offset = piece.next_offset
        assert cut_at in (0, offset)
    return found


@pytest.mark.slow
def test_a_batch_above_the_native_limit_is_split_at_the_same_offsets():
    given = [Record(b"%d" % number * 300_000, timestamp_ms=number) for number in range(40)]
    header, body = batch_of(given, compression.ZSTD)
    assert translated(header, body) == list(enumerate(given, 100))
    kept = [number for number in range(1, 39) if number % 5]
    assert translated(*with_records(header, body, kept), 121) == [
        (100 + n, given[n]) for n in kept if n >= 21
    ]


def test_a_batch_that_cannot_be_decoded_is_translated_as_unreadable():
    header, body = kafka_batch(some_records(3))
    body = body[:-1]
    header.body_size, header.body_crc32c = len(body), crc32c(body)
    ((row, packed),), _ = as_columnar([(BatchRow.of(header, 1, 100, 0, 0), body)], 100)
    assert (row.encoding, row.base_offset, row.span) == (1, 100, 3)
    with pytest.raises(BadBatch, match="not a BatchBody"):
        decode_batch(row.header(), packed)
