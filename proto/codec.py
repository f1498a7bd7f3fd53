"""Compression codecs for batch bodies. Their packages are optional, and are imported on first use."""

from __future__ import annotations

import struct
import threading
from functools import cache
from typing import Any, Final

from quorumlog.proto import batch_pb2
from quorumlog.proto.extras import require

# An lz4 frame: the magic number, flags, the largest size of a block, optional fields and a checksum of
# these. Each block follows its size, and a size of 0 ends the frame.
_LZ4_MAGIC: Final = b"\x04\x22\x4d\x18"
_LZ4_HEADER_BYTES_MIN: Final = 7
_LZ4_HAS_DICTIONARY_ID: Final = 0x01
_LZ4_HAS_CONTENT_CHECKSUM: Final = 0x04
_LZ4_HAS_CONTENT_SIZE: Final = 0x08
_LZ4_HAS_BLOCK_CHECKSUMS: Final = 0x10
_LZ4_HAS_INDEPENDENT_BLOCKS: Final = 0x20
_LZ4_WORD: Final = struct.Struct("<I")
_LZ4_BLOCK_SIZE_BITS: Final = 0x7FFF_FFFF  # the highest bit marks a block that is not compressed
_LZ4_RATIO_MAX: Final = 255  # a byte of a block makes a match at most so much longer
_LZ4_EMPTY_BLOCKS: Final = frozenset({0x8000_0000, 1})  # no bytes, and one token without literals
# What Kafka's Java client writes, by the largest size of a block: independent blocks, and no optional field.
_LZ4_PLAIN_HEADERS: Final = {
    each[1]: _LZ4_MAGIC + each for each in map(bytes.fromhex, ("604082", "6050fb", "606051", "607073"))
}

# Python takes a step for each block of a frame, so their number has a limit.
# The smallest usual blocks are those of cramjam before 2.14, which ends an lz4 block every 8 KiB.
_BLOCKS_MAX: Final = 16_384  # twice what those need for the largest batch
_BLOCKS_OF_ANY_SIZE: Final = 16
_BLOCK_BYTES_MIN: Final = 40  # on average; 8 KiB of zeros compress to 43 bytes

# A context keeps buffers for the largest body that it has seen, so a larger one gets a temporary context.
_ZSTD_REUSE_BYTES_MAX: Final = 64 * 1024


class BadBody(ValueError):
    """The bytes are invalid for the codec, or would decompress to more than the size limit."""


class _TooManyBlocks(BadBody):
    """The frame may be valid, but its blocks are too small."""


class _ZstdContexts(threading.local):
    """Making a context costs more than a small batch, so each thread keeps its own. It needs no lock.

    A forked child inherits only those of the thread that forked, which was not using them.
    """

    compressor: Any = None
    decompressor: Any = None


_contexts: Final = _ZstdContexts()


def load_codec(codec: int) -> None:
    """Import the package of a codec. Raises MissingExtra."""
    if codec == batch_pb2.CODEC_LZ4:
        cramjam_module("lz4")
    elif codec == batch_pb2.CODEC_ZSTD:
        zstandard_module()


def compress(codec: int, body: bytes) -> bytes:
    """Compress a body with a codec. Raises MissingExtra."""
    return _compress_lz4(body) if codec == batch_pb2.CODEC_LZ4 else _compress_zstd(body)


def decompress(codec: int, body: bytes, limit: int) -> bytes:
    """Decompress a body. Raises BadBody if it exceeds `limit` bytes, or MissingExtra."""
    return _decompress_lz4(body, limit) if codec == batch_pb2.CODEC_LZ4 else _decompress_zstd(body, limit)


def check_block_count(count: int, frame_bytes: int) -> None:
    """Raise BadBody if a frame of this size may not be produced with so many blocks."""
    if count > (most := _most_blocks(frame_bytes)):
        raise _TooManyBlocks(
            f"expected at most {most} blocks in a frame of {frame_bytes} bytes; "
            "compress the whole batch without flushing the compressor"
        )


def _most_blocks(frame_bytes: int) -> int:
    return min(_BLOCKS_OF_ANY_SIZE + frame_bytes // _BLOCK_BYTES_MIN, _BLOCKS_MAX)


def check_lz4_frame(frame: bytes, *, allows_linked_blocks: bool = True) -> None:
    """Raise BadBody unless every usual reader accepts the layout of a produced frame.

    This decompresses nothing. `decompress` is more lenient, because stored frames must stay readable.
    """
    words = _lz4_block_words(frame)
    if frame[4] & _LZ4_HAS_DICTIONARY_ID:
        raise BadBody("consumers cannot read an lz4 frame with a dictionary id; compress without one")
    if not _LZ4_EMPTY_BLOCKS.isdisjoint(words):
        raise BadBody("consumers cannot read an empty lz4 block; leave it out")
    if not (allows_linked_blocks or frame[4] & _LZ4_HAS_INDEPENDENT_BLOCKS):
        raise BadBody("Java consumers cannot read linked lz4 blocks; write independent blocks")


def has_lz4_block_checksums(data: bytes, start: int) -> bool:
    """Return whether the frame that begins at `start` has a checksum after each block."""
    return len(data) > start + 4 and data[start + 4] & _LZ4_HAS_BLOCK_CHECKSUMS != 0


def plain_lz4_frame(frame: bytes) -> bytes:
    """Return a frame's blocks with the flags that Kafka's Java client writes. Raises BadBody.

    That drops the block checksums, which the lz4 library of Go's Kafka clients verified wrongly until late
    2024. The batch has a checksum of its own.
    """
    words, view = _lz4_block_words(frame), memoryview(frame)
    header = _LZ4_PLAIN_HEADERS.get(frame[5])
    if header is None or not frame[4] & _LZ4_HAS_INDEPENDENT_BLOCKS:
        raise BadBody("expected an lz4 frame with independent blocks of a standard size")
    position, checksum_bytes = _lz4_header_bytes(frame[4]), 4 if has_lz4_block_checksums(frame, 0) else 0
    blocks = []
    for word in words:
        end = position + 4 + (word & _LZ4_BLOCK_SIZE_BITS)
        blocks.append(view[position:end])
        position = end + checksum_bytes
    return b"".join([header, *blocks, bytes(4)])


def _compress_lz4(body: bytes) -> bytes:
    # The default level is the far slower high compression. cramjam has no option to omit block checksums.
    compressor = cramjam_module("lz4").lz4.Compressor(level=0, content_checksum=False, block_linked=False)
    compressor.compress(body)
    return plain_lz4_frame(bytes(compressor.finish()))


def _decompress_lz4(body: bytes, limit: int) -> bytes:
    cramjam = cramjam_module("lz4")
    try:
        words = _lz4_block_words(body)
    except _TooManyBlocks:  # nodes up to release 0.8.0 stored such frames
        content_bytes_max = len(body) * _LZ4_RATIO_MAX
    else:
        most = 256 << 2 * (body[5] >> 4 & 7)  # of a block
        content_bytes_max = sum([min((each & _LZ4_BLOCK_SIZE_BITS) * _LZ4_RATIO_MAX, most) for each in words])
    # A buffer of a fixed size is the only limit that every version and backend of cramjam enforces.
    unpacked = bytearray(min(content_bytes_max, limit))
    try:
        size = cramjam.lz4.decompress_into(body, unpacked)
    except cramjam.DecompressionError as error:
        raise BadBody(f"expected one lz4 frame of at most {limit} bytes: {error}") from error
    return bytes(memoryview(unpacked)[:size])


def _lz4_header_bytes(flags: int) -> int:
    optional = (8 if flags & _LZ4_HAS_CONTENT_SIZE else 0) + (4 if flags & _LZ4_HAS_DICTIONARY_ID else 0)
    return _LZ4_HEADER_BYTES_MIN + optional


def _lz4_block_words(frame: bytes) -> list[int]:
    """Return the word before each block. Raises BadBody if they are too many, or the bytes are not one frame.

    cramjam would read further frames, but a node must not accept what other readers refuse.
    """
    if len(frame) < _LZ4_HEADER_BYTES_MIN or frame[:4] != _LZ4_MAGIC:
        raise BadBody("expected an lz4 frame, got no frame header")
    flags = frame[4]
    position, block_overhead = _lz4_header_bytes(flags), 8 if flags & _LZ4_HAS_BLOCK_CHECKSUMS else 4
    words: list[int] = []
    try:
        for _ in range(_most_blocks(len(frame)) + 1):
            (word,) = _LZ4_WORD.unpack_from(frame, position)
            if not word:
                break
            words.append(word)
            position += block_overhead + (word & _LZ4_BLOCK_SIZE_BITS)
        else:
            check_block_count(len(words), len(frame))
    except struct.error:
        raise BadBody(f"expected one lz4 frame of {len(frame)} bytes, but it is truncated") from None
    end = position + (8 if flags & _LZ4_HAS_CONTENT_CHECKSUM else 4)
    if end != len(frame):
        raise BadBody(f"expected one lz4 frame of {len(frame)} bytes, but it ends at byte {end}")
    return words


def _compress_zstd(body: bytes) -> bytes:
    zstandard = zstandard_module()
    if len(body) > _ZSTD_REUSE_BYTES_MAX:
        compressor = zstandard.ZstdCompressor()
    elif (compressor := _contexts.compressor) is None:
        compressor = _contexts.compressor = zstandard.ZstdCompressor()
    packed: bytes = compressor.compress(body)
    return packed


def _decompress_zstd(body: bytes, limit: int) -> bytes:
    zstandard = zstandard_module()
    try:
        # The library ignores max_output_size if the frame declares a size, so check that size first.
        size: int = zstandard.frame_content_size(body)
        if not 0 <= size <= limit:
            raise BadBody(
                f"expected one zstd frame with a declared size of at most {limit} bytes, got {size}"
            )
        if size > _ZSTD_REUSE_BYTES_MAX:
            decompressor = zstandard.ZstdDecompressor()
        elif (decompressor := _contexts.decompressor) is None:
            decompressor = _contexts.decompressor = zstandard.ZstdDecompressor()
        unpacked: bytes = decompressor.decompress(body, max_output_size=limit, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise BadBody(f"the batch cannot be decompressed: {error}") from error
    return unpacked


@cache
def cramjam_module(codec_name: str) -> Any:
    """Return the module cramjam, which has lz4 and snappy. Raises MissingExtra."""
    require("compression", f"{codec_name} compression", "cramjam")
    import cramjam

    return cramjam


@cache
def zstandard_module() -> Any:
    """Return the module zstandard. Raises MissingExtra."""
    require("compression", "zstd compression", "zstandard")
    import zstandard

    return zstandard
