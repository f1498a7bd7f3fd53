"""The compressed frames of Kafka batches: which ones a node accepts, and in what form consumers get them."""

import random

import cramjam
import pytest
import zstandard
from kio.schema.errors import ErrorCode

from quorumlog.proto.kafka.compression import LZ4, SNAPPY, ZSTD, compress
from quorumlog.proto.kafka.records import EMPTY_BYTES, encode_record
from tests.support.kafka.wire import Wire, batch, batches_of, values_of
from tests.support.lz4_frames import JAVA_HEADER, UNUSUAL, blocks_of_8_kib, frame_of_0_8_0

VALUE = b"one espresso, please; " * 20
RECORD = encode_record(0, 0, None, VALUE)


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t")
        yield connection


def header_of(fetched):
    return fetched.records[EMPTY_BYTES:][: len(JAVA_HEADER)]


def test_a_redacted_lz4_batch_has_the_flags_of_the_java_client(quorumlog_kafka, wire):
    wire.produce("t", batch(VALUE, b"secret", VALUE, codec=LZ4))
    quorumlog_kafka.client().redact("t", 0, 1)
    fetched = wire.fetch("t")
    assert (header_of(fetched), values_of(fetched)) == (JAVA_HEADER, [VALUE, VALUE])


@pytest.mark.parametrize("neighbour", ["kafka", "native"])  # a native batch makes a fetch take the slow path
def test_a_stored_frame_with_block_checksums_is_fetched_without_them(quorumlog_kafka, wire, neighbour):
    value = random.Random(1).randbytes(100_000) + bytes(100_000)  # raw and compressed blocks
    wire.produce("t", batch(b"", codec=LZ4, packed=frame_of_0_8_0(encode_record(0, 0, None, value))))
    if neighbour == "kafka":
        wire.produce("t", batch(VALUE))
    else:
        quorumlog_kafka.client().append("t", VALUE)
    fetched = wire.fetch("t")
    assert (header_of(fetched), values_of(fetched)) == (JAVA_HEADER, [value, VALUE])


def test_a_native_lz4_batch_is_fetched_without_a_frame(quorumlog_kafka, wire):
    with quorumlog_kafka.client().producer(compression_type="lz4") as producer:
        producer.send("t", VALUE)
    assert [each.codec for each in batches_of(wire.fetch("t"))] == [0]


def zstd_flushed(data, step):
    """Return a zstd frame with a block for every `step` bytes, and its last block separately."""
    stream = zstandard.ZstdCompressor().compressobj()
    blocks = [
        stream.compress(data[at : at + step]) + stream.flush(zstandard.COMPRESSOBJ_FLUSH_BLOCK)
        for at in range(0, len(data), step)
    ]
    return b"".join(blocks), stream.flush()


def xerial(data, step):
    blocks = [bytes(cramjam.snappy.compress_raw(data[at : at + step])) for at in range(0, len(data), step)]
    return b"\x82SNAPPY\0\0\0\0\1\0\0\0\1" + b"".join(len(each).to_bytes(4) + each for each in blocks)


REFUSED = {
    **{f"lz4 with {name}": (LZ4, make(RECORD)) for name, make in UNUSUAL.items()},
    "zstd without its last block": (ZSTD, zstd_flushed(RECORD, 1_000)[0]),
    "zstd without its checksum": (ZSTD, zstandard.ZstdCompressor(write_checksum=True).compress(RECORD)[:-4]),
    "zstd with the start of another frame": (ZSTD, compress(ZSTD, RECORD) + b"\x28\xb5\x2f\xfd"),
    "zstd with tiny blocks": (ZSTD, b"".join(zstd_flushed(encode_record(0, 0, None, bytes(20_000)), 1))),
    "snappy with tiny blocks": (SNAPPY, xerial(RECORD, 1)),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_frame_of_tiny_blocks_or_one_that_consumers_cannot_read_is_refused(wire, case):
    codec, packed = REFUSED[case]
    assert wire.produce("t", batch(b"", codec=codec, packed=packed)).error_code == ErrorCode.invalid_record


def test_the_frames_of_the_most_compressible_records_are_accepted(wire):
    record = encode_record(0, 0, None, bytes(12 << 20))
    for codec, packed in [
        (LZ4, compress(LZ4, record)),
        (LZ4, blocks_of_8_kib(record)),
        (SNAPPY, xerial(record, 32 << 10)),
        (ZSTD, zstandard.ZstdCompressor(write_checksum=True).compress(record)),
        (ZSTD, b"".join(zstd_flushed(record, 16 << 10))),
        (ZSTD, compress(ZSTD, record[:99]) + compress(ZSTD, record[99:])),
    ]:
        assert wire.produce("t", batch(b"", codec=codec, packed=packed)).error_code == ErrorCode.none
