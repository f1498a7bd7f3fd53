"""The codecs of batch bodies. For lz4, the reference is the package that releases up to 0.7 used."""

from __future__ import annotations

import itertools
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import patch

import pytest
import zstandard

from quorumlog.proto.batch_pb2 import CODEC_LZ4, CODEC_ZSTD
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.codec import BadBody, check_lz4_frame, compress, decompress, plain_lz4_frame
from quorumlog.proto.kafka import compression, records
from tests.support.lz4_frames import JAVA_HEADER, UNUSUAL, blocks_of_8_kib, frame_of_0_8_0

LIMIT = 1 << 20
TEXT = b"".join(b"order %d: one espresso;" % number for number in range(9_000))
BODIES = {
    "empty": b"",
    "short": b"espresso",
    "text": TEXT,
    "random": random.Random(1).randbytes(150_000),
    "zeros": bytes(LIMIT),
}
EACH_BODY = pytest.mark.parametrize("body", BODIES.values(), ids=BODIES)
FRAME = compress(CODEC_LZ4, TEXT)
SKIPPABLE_FRAME = b"\x50\x2a\x4d\x18" + bytes(4)


@pytest.fixture
def reference() -> Any:
    return pytest.importorskip("lz4.frame", reason="the lz4 package has no wheel for Python 3.15")


@EACH_BODY
def test_every_variant_of_an_lz4_frame_is_read(reference: Any, body: bytes) -> None:
    names = ("block_linked", "block_checksum", "content_checksum", "store_size")
    for block_size, *flags in itertools.product(range(4, 8), *[(False, True)] * len(names)):
        frame = reference.compress(body, block_size=block_size, **dict(zip(names, flags, strict=True)))
        assert decompress(CODEC_LZ4, frame, LIMIT) == body


def test_an_lz4_frame_of_partly_filled_blocks_is_read(reference: Any) -> None:
    compressor = reference.LZ4FrameCompressor(auto_flush=True)
    frame = compressor.begin()
    frame += b"".join(compressor.compress(TEXT[at : at + 999]) for at in range(0, len(TEXT), 999))
    assert decompress(CODEC_LZ4, frame + compressor.flush(), len(TEXT)) == TEXT


@EACH_BODY
def test_earlier_releases_read_our_lz4_frames(reference: Any, body: bytes) -> None:
    decompressor = reference.LZ4FrameDecompressor()
    assert decompressor.decompress(compress(CODEC_LZ4, body), max_length=LIMIT) == body
    assert decompressor.eof
    assert not decompressor.unused_data


@EACH_BODY
def test_lz4_frames_for_kafka_have_the_flags_of_the_java_client(body: bytes) -> None:
    frame = compression.compress(compression.LZ4, body)
    assert frame.startswith(JAVA_HEADER)
    assert compression.decompress(compression.LZ4, frame, LIMIT) == body


@pytest.mark.parametrize("block_size", range(4, 8))
def test_a_frame_with_every_optional_field_becomes_plain(reference: Any, block_size: int) -> None:
    body = TEXT * 25
    options = {"block_size": block_size, "block_linked": False}
    frame = reference.compress(body, block_checksum=True, content_checksum=True, store_size=True, **options)
    assert plain_lz4_frame(frame) == reference.compress(body, store_size=False, **options)


@pytest.mark.parametrize("size", [200_000, records.UNPACKED_BYTES_MAX])
def test_the_smallest_blocks_of_an_older_cramjam_are_accepted(size: int) -> None:
    frame = blocks_of_8_kib(bytes(size))
    check_lz4_frame(frame, allows_linked_blocks=False)
    assert plain_lz4_frame(frame) == frame
    assert len(decompress(CODEC_LZ4, frame, size)) == size


def test_dropping_the_block_checksums_hides_no_corruption() -> None:
    body = records.HEAD.pack(compression.LZ4, 0, 0, 0, -1, -1, -1, 1) + frame_of_0_8_0(TEXT)
    corrupt = body[:99] + bytes([body[99] ^ 1]) + body[100:]
    assert records.without_block_checksums(corrupt, crc32c(body)) == (corrupt, crc32c(body))


@pytest.mark.parametrize("make", [frame_of_0_8_0, *UNUSUAL.values()], ids=["0.8.0", *UNUSUAL])
def test_a_frame_that_an_earlier_release_has_stored_is_read(make: Any) -> None:
    assert decompress(CODEC_LZ4, make(TEXT[:9_000]), LIMIT) == TEXT[:9_000]


@pytest.mark.parametrize("name", ["short", "text", "random", "zeros"])
def test_the_limit_of_an_lz4_frame_is_exact(name: str) -> None:
    body = BODIES[name]
    frame = compress(CODEC_LZ4, body)
    assert decompress(CODEC_LZ4, frame, len(body)) == body
    for limit in (len(body) - 1, 0):
        with pytest.raises(BadBody):
            decompress(CODEC_LZ4, frame, limit)


NOT_ONE_FRAME = {
    "two frames": FRAME + FRAME,
    "an empty frame follows": FRAME + compress(CODEC_LZ4, b""),
    "a skippable frame": SKIPPABLE_FRAME,
    "a skippable frame precedes": SKIPPABLE_FRAME + FRAME,
    "a skippable frame follows": FRAME + SKIPPABLE_FRAME,
    "zeros follow": FRAME + bytes(4),
    "a corrupt header": FRAME[:6] + bytes([FRAME[6] ^ 1]) + FRAME[7:],
    "a corrupt block": FRAME[:11] + bytes(99) + FRAME[110:],
}


@pytest.mark.parametrize("body", NOT_ONE_FRAME.values(), ids=NOT_ONE_FRAME)
def test_anything_but_one_valid_lz4_frame_is_refused(body: bytes) -> None:
    with pytest.raises(BadBody):
        decompress(CODEC_LZ4, body, LIMIT)


def test_a_truncated_lz4_frame_is_refused() -> None:
    frame = compress(CODEC_LZ4, TEXT[:500])
    for size in range(len(frame)):
        with pytest.raises(BadBody):
            decompress(CODEC_LZ4, frame[:size], LIMIT)


def round_trips(size: int, count: int) -> None:
    for first in range(count):
        body = TEXT[first : first + size]
        assert decompress(CODEC_ZSTD, compress(CODEC_ZSTD, body), LIMIT) == body


@pytest.mark.parametrize("kind", ["ZstdCompressor", "ZstdDecompressor"])
@pytest.mark.parametrize(("size", "contexts"), [(300, 1), (100_000, 5)])
def test_a_thread_reuses_its_zstd_contexts_for_small_bodies(kind: str, size: int, contexts: int) -> None:
    with patch.object(zstandard, kind, wraps=getattr(zstandard, kind)) as made, ThreadPoolExecutor(1) as pool:
        pool.submit(round_trips, size, 5).result()
    assert made.call_count == contexts


def test_a_zstd_context_works_after_a_truncated_frame() -> None:
    frame = compress(CODEC_ZSTD, TEXT[:500])
    for size in range(len(frame)):
        with pytest.raises(BadBody):
            decompress(CODEC_ZSTD, frame[:size], LIMIT)
        assert decompress(CODEC_ZSTD, frame, LIMIT) == TEXT[:500]


# In a process of its own, because a context that threads share can crash it.
THREADS_AND_FORKS = """
import os, random
from concurrent.futures import ThreadPoolExecutor
from quorumlog.proto.batch_pb2 import CODEC_ZSTD
from quorumlog.proto.codec import compress, decompress

def work(seed):
    body = random.Random(seed).randbytes(20_000).hex().encode()
    return all(decompress(CODEC_ZSTD, compress(CODEC_ZSTD, body), len(body)) == body for _ in range(50))

assert work(0)
with ThreadPoolExecutor(4) as pool:
    results = pool.map(work, range(16))
    for seed in range(4):
        if not (child := os.fork()):
            os._exit(not work(seed))
        assert os.waitpid(child, 0)[1] == 0
    assert all(results)
"""


def test_zstd_works_in_many_threads_and_in_children_that_are_forked_meanwhile() -> None:
    ended = subprocess.run([sys.executable, "-c", THREADS_AND_FORKS], capture_output=True, check=False)
    assert ended.returncode == 0, ended.stderr
