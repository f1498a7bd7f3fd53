"""An excerpt has the same records as its whole batch, and is verified by itself."""

import random
from contextlib import suppress

import pytest

from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import (
    ENCODING_KAFKA,
    BadBatch,
    ParsedBatch,
    Record,
    decode_batch,
    encode_batch,
    encode_values,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka import records as kafka
from quorumlog.storage.archive.filtering import filter_batch
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.record_index import PART_BYTES, RecordIndex
from tests.support.seeds import seed_for

BASE, POSITION = 1_000, 77


def row_of(header):
    return BatchRow.of(header, 1, BASE, 5, POSITION)


def generated(dice):
    """Return records in which each column is present, sparse or absent."""
    nulls, keys, headers, times = (dice.choice([0, 0.05, 1]) for _ in range(4))
    sizes = dice.choice([[0, 1], [100], [127, 128, 300], [5, 5, 5, 17_000]])
    return [
        Record(
            None if dice.random() < nulls / 2 else dice.randbytes(dice.choice(sizes)),
            dice.randbytes(dice.randrange(4)) if dice.random() < keys else None,
            (("h", dice.randbytes(dice.choice([0, 200]))), ("h", b"")) if dice.random() < headers else (),
            dice.randrange(-(2**40), 2**40) if dice.random() < times else 0,
        )
        for _ in range(dice.choice([2, 129, 400]))
    ]


def as_kafka(records):
    encoded = [
        kafka.encode_record(each.timestamp_ms, number, each.key, each.value, each.headers)
        for number, each in enumerate(records)
    ]
    body = kafka.encode_body(encoded, len(records), len(records) - 1, 0, 0)
    return stored(body, len(records), ENCODING_KAFKA), body


def stored(body, count, encoding=1):
    return batch_pb2.BatchHeader(
        encoding=encoding, count=count, span=count, body_size=len(body), body_crc32c=crc32c(body)
    )


def indexed(row, body):
    index = RecordIndex(row)
    if row.encoding == ENCODING_KAFKA:
        list(index.add_kafka_records(row, body, kafka.decode(body)))
    else:
        list(index.add_columns(row, body, ParsedBatch(row.header(), body)))
    return index


def excerpt(index, row, body, offset, count, sizes=None):
    def read(position, size):
        if sizes is not None:
            sizes.append(size)
        return body[position - POSITION :][:size]

    parts = index.parts_with(offset - BASE, count)
    return index.read("file", index.row_of(row, parts), parts, read)


def by_offset(row, body):
    columns = decode_batch(row.header(), body)
    return dict(
        zip((row.base_offset + each for each in columns.offset_deltas), columns.records(), strict=True)
    )


@pytest.mark.parametrize("encode", [encode_batch, as_kafka])
@pytest.mark.parametrize("has_gaps", [False, True])
def test_an_excerpt_has_the_records_of_its_batch(encode, has_gaps):
    dice = random.Random(seed_for("record index"))
    for _ in range(20):
        header, body = encode(generated(dice))
        row = row_of(header)
        if has_gaps:  # the first parts often keep all their records
            first_gap, share = dice.randrange(row.count), dice.choice([0.05, 0.9])
            kept = [each for each in range(row.count) if each < first_gap or dice.random() < share]
            row, body = filter_batch(row, body, kept or [row.count - 1])
        index, whole = indexed(row, body), by_offset(row, body)
        for offset in (BASE, row.next_offset - 1, *(dice.randrange(BASE, row.next_offset) for _ in range(6))):
            count = dice.choice([1, 1, 7, 200])
            part, data = excerpt(index, row, body, offset, count)
            found = by_offset(part, data)
            assert part.base_offset <= offset < part.next_offset <= row.next_offset
            assert found == {each: whole[each] for each in whole if min(found) <= each < part.next_offset}
            assert {*[each for each in whole if each >= offset][:count]} <= found.keys()


@pytest.mark.parametrize("encode", [encode_batch, as_kafka])
def test_one_record_takes_one_part_of_each_column(encode):
    header, body = encode([Record(bytes(100), b"%d" % each, (("h", b"x"),), each) for each in range(2_000)])
    row, sizes = row_of(header), []
    index = indexed(row, body)
    excerpt(index, row, body, BASE + 1_234, 1, sizes)
    assert sum(sizes) < 1.1 * PART_BYTES
    assert index.memory_bytes < len(body) / 30


@pytest.mark.parametrize("encode", [encode_batch, as_kafka])
def test_no_changed_byte_is_returned(encode):
    dice = random.Random(seed_for("changed bytes"))
    records = [
        Record(b"v" * 90 if n % 7 else None, b"k" if n % 5 else None, (("h", b"x"),), n) for n in range(90)
    ]
    header, body = encode(records)
    row = row_of(header)
    index, noticed = indexed(row, body), 0
    offsets = range(BASE, row.next_offset, 10)
    intact = [excerpt(index, row, body, each, 1) for each in offsets]
    for position in dice.sample(range(len(body)), 200):
        changed = body[:position] + bytes([body[position] ^ 1 << dice.randrange(8)]) + body[position + 1 :]
        for offset, expected in zip(offsets, intact, strict=True):
            noticed += 1
            with suppress(Corrupt):
                assert excerpt(index, row, changed, offset, 1) == expected
                noticed -= 1
    assert noticed > 200
    with pytest.raises(Corrupt):
        excerpt(index, row, body[:-1], row.next_offset - 1, 1)


def message(**columns):
    return batch_pb2.BatchBody(**columns).SerializeToString()


@pytest.mark.parametrize(
    "body",
    [
        message(keys=[b"a", b"b"]) + message(values=[b"1", b"2"]),
        message(values=[b"1"], keys=[b"a"]) + message(values=[b"2"], keys=[b"b"]),
        message(values=[b"1", b"2"], timestamp_deltas=[1]) + message(timestamp_deltas=[2]),
        message(values=[b"1", b"2"]) + b"\x18\x02\x18\x04",  # timestamp deltas that are not packed
        message(values=[b"", b""], null_values=[1, 0]),
        message(values=[b"", b""], null_values=[2]),
        message(values=[b"", b""], headers=[{"position": 1}, {"position": 1}]),
    ],
)
def test_a_body_in_another_layout_gets_no_index(body):
    with pytest.raises(BadBatch):
        indexed(row_of(stored(body, 2)), body)


def test_a_kafka_batch_with_wrong_offsets_gets_no_index():
    body = kafka.encode_body([kafka.encode_record(0, each, None, b"") for each in (1, 0)], 2, 1, 0, 0)
    with pytest.raises(BadBatch):
        indexed(row_of(stored(body, 2, ENCODING_KAFKA)), body)


def test_indexing_takes_short_steps():
    header, body = encode_values([b""] * 100_000, 0)
    row = row_of(header)
    steps = list(RecordIndex(row).add_columns(row, body, ParsedBatch(header, body)))
    assert max(steps) < 100 < len(steps)
