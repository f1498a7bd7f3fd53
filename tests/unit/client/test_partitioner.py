"""Keys land where Kafka's clients put them; records without a key stick to a partition for a batch."""

from __future__ import annotations

import random

import pytest

from quorumlog.client.producer.batch import Batch, State
from quorumlog.client.producer.partitioner import StickyPartitioner
from quorumlog.proto import batch_pb2
from quorumlog.proto.partitioning import murmur2, partition_of_key, positive_hashes

# From Kafka's own UtilsTest.testMurmur2, which gives them as signed numbers.
KAFKA = {
    b"21": -973932308,
    b"foobar": -790332482,
    b"a-little-bit-long-string": -985981536,
    b"a-little-bit-longer-string": -1486304829,
    b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8": -58897971,
    b"abc": 479470107,
}


@pytest.mark.parametrize(("key", "expected"), KAFKA.items())
def test_the_hash_is_kafkas(key: bytes, expected: int) -> None:
    assert murmur2(key) == expected % 2**32


def test_a_key_always_goes_to_the_same_partition() -> None:
    assert {partition_of_key(b"foobar", 7) for _ in range(3)} == {(-790332482 & 0x7FFFFFFF) % 7}
    assert StickyPartitioner(3).choose(b"foobar", 7) == partition_of_key(b"foobar", 7)


def test_records_without_a_key_stay_until_their_batch_leaves() -> None:
    partitioner = StickyPartitioner()
    batch = Batch("t", 0, 0.0, batch_pb2.CODEC_NONE)
    first = partitioner.choose(None, 3)
    partitioner.batch_opened(batch)
    assert partitioner.choose(None, 3) == first
    batch.state = State.SENT
    assert partitioner.choose(None, 3) == (first + 1) % 3


def test_a_batch_that_follows_a_full_one_sends_what_comes_elsewhere() -> None:
    partitioner = StickyPartitioner()
    first = partitioner.choose(None, 3)
    partitioner.batch_opened(Batch("t", first, 0.0, batch_pb2.CODEC_NONE))
    partitioner.batch_opened(Batch("t", first, 0.0, batch_pb2.CODEC_NONE))
    assert partitioner.choose(None, 3) == (first + 1) % 3


def test_keys_that_are_hashed_in_bulk_get_the_same_hashes() -> None:
    draw = random.Random(1)
    keys = [draw.randbytes(draw.randrange(24)) for _ in range(500)] + [draw.randbytes(7) for _ in range(2050)]
    keys += [bytes([byte]) * size for byte in (0, 255) for size in (1, 4, 11, 301)] * 4
    draw.shuffle(keys)
    assert positive_hashes(keys) == [murmur2(key) & 0x7FFFFFFF for key in keys]
    assert positive_hashes([]) == []
