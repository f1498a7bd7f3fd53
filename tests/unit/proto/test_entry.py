"""Entry payloads and checksums."""

from __future__ import annotations

import random
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.proto import batch_pb2, entry_pb2
from quorumlog.proto.checksum import crc32c, masked
from quorumlog.proto.entry import (
    BadEntry,
    append_fragment,
    appends_fragment,
    command_fragment,
    entry_parts,
    parse_entry,
)
from quorumlog.proto.packed import PackedBatch, PackedColumns


def create(name: str) -> entry_pb2.Command:
    operation = entry_pb2.Operation(create_topic=entry_pb2.CreateTopic(name=name, partitions=1))
    return entry_pb2.Command(operations=[operation])


@pytest.mark.slow
@given(st.lists(st.text(max_size=9), max_size=5), st.integers(-5, 2**60), st.lists(st.binary(max_size=20)))
def test_fragments_join_into_one_header(names: list[str], time_ms: int, bodies: list[bytes]) -> None:
    commands = [create(name) for name in names]
    parts = entry_parts(time_ms, 3, [command_fragment(command) for command in commands], bodies)
    header, position = parse_entry(b"".join(parts))
    assert header == entry_pb2.EntryHeader(time_ms=time_ms, feature_level=3, commands=commands)
    assert b"".join(parts)[position:] == b"".join(bodies)
    assert parts[1:] == bodies
    # The first part is enough, whatever kind of buffer it is.
    assert parse_entry(memoryview(parts[0])) == (header, position)


@pytest.mark.parametrize(
    "payload", [b"", b"abc", struct.pack("<I", 5) + b"1234", struct.pack("<I", 2**32 - 1), b"\x01\0\0\0\xff"]
)
def test_what_is_no_entry_is_refused(payload: bytes) -> None:
    with pytest.raises(BadEntry):
        parse_entry(payload)


@given(st.binary(), st.binary())
def test_a_checksum_goes_on(first: bytes, second: bytes) -> None:
    assert crc32c(second, crc32c(first)) == crc32c(first + second)
    assert crc32c(bytearray(first)) == crc32c(memoryview(first)) == crc32c(first)


def test_checksums_are_the_known_ones() -> None:
    assert crc32c(b"123456789") == 0xE3069283  # the check value of CRC-32C
    assert crc32c(b"") == 0
    assert masked(crc32c(b"")) == 0xA282EAD8
    assert masked(0xFFFFFFFF) == (0xFFFFFFFF + 0xA282EAD8) & 0xFFFFFFFF


@given(st.integers(0, 2**64 - 1), st.integers(0, 2**32 - 1), st.integers(0, 200))
def test_the_fragment_of_an_append_is_that_of_protobuf(topic_id, partition, deltas):
    header = batch_pb2.BatchHeader(count=1, offset_deltas=range(deltas))
    append = entry_pb2.Append(topic_id=topic_id, partition=partition, batch=header)
    command = entry_pb2.Command(operations=[entry_pb2.Operation(append=append)])
    assert append_fragment(topic_id, partition, header.SerializeToString()) == command_fragment(command)


def test_a_command_that_is_joined_from_pieces_parses_as_the_one_that_protobuf_builds() -> None:
    draw = random.Random(1)

    def numbers(bits: int, *, signed: bool = False) -> list[int]:
        return [
            draw.getrandbits(draw.choice([0, 1, 7, 8, 15, bits])) * draw.choice([1, -1 if signed else 1])
            for _ in range(300)
        ]

    columns = PackedColumns(
        *(numbers(16), numbers(32), numbers(32), [draw.randrange(3) for _ in range(300)]),
        *(
            numbers(63, signed=True),
            numbers(63, signed=True),
            numbers(64),
            numbers(32),
            numbers(32),
            numbers(32),
        ),
        [bytes(size) for size in numbers(16)],
    )
    topic_ids = range(2**50, 2**50 + 2**16)
    expected = entry_pb2.EntryHeader(commands=[{}])
    for batch in map(PackedBatch, *columns):
        header = {
            "encoding": 1,
            "count": batch.record_count,
            "span": batch.record_count,
            "body_size": len(batch.body),
            **{name: getattr(batch, name) for name in PackedBatch._fields[3:-1]},
        }
        append = {"topic_id": topic_ids[batch.topic_index], "partition": batch.partition, "batch": header}
        expected.commands[0].operations.add(append=append)
    assert entry_pb2.EntryHeader.FromString(appends_fragment(topic_ids, columns)) == expected
