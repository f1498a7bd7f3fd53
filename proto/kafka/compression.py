"""The compression codecs of Kafka batches. Unlike in native batches, the uncompressed size may be absent."""

from __future__ import annotations

import io
import zlib
from functools import cache
from importlib.util import find_spec
from typing import Final

from quorumlog.proto import batch_pb2, codec
from quorumlog.proto.codec import BadBody
from quorumlog.proto.extras import EXTRAS

NONE: Final = 0
GZIP: Final = 1
SNAPPY: Final = 2
LZ4: Final = 3
ZSTD: Final = 4
NAMES: Final = ("none", "gzip", "snappy", "lz4", "zstd")

_GZIP_WBITS: Final = 31
# Java clients split snappy data into blocks with a size each, after this magic number and two versions.
_XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
_XERIAL_HEADER_BYTES: Final = 16
_STEP_BYTES: Final = 1 << 20

# A zstd frame: a header, blocks that each follow three bytes (last 1 bit | type 2 | size 21), and an
# optional checksum. A full block can shrink to four bytes, so the limit does not depend on the frame's size.
_ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"
_ZSTD_HAS_CHECKSUM: Final = 0x04  # in the fifth byte
_ZSTD_REPEATED_BYTE: Final = 1  # a block type: its size is that of its content
_ZSTD_BLOCKS_MAX: Final = 16_384  # 4 KiB each in the largest batch


@cache
def has_all_codecs() -> bool:
    """Return whether the packages for every Kafka codec are installed."""
    return all(find_spec(module) is not None for module in EXTRAS["compression"])


def compress(kind: int, data: bytes) -> bytes:
    """Compress data with a Kafka codec. Raises MissingExtra."""
    if kind == NONE:
        return data
    if kind == GZIP:
        return zlib.compress(data, wbits=_GZIP_WBITS)
    if kind == SNAPPY:
        return bytes(codec.cramjam_module("snappy").snappy.compress_raw(data))
    if kind == LZ4:
        return codec.compress(batch_pb2.CODEC_LZ4, data)
    return codec.compress(batch_pb2.CODEC_ZSTD, data)


def decompress(kind: int, data: bytes, limit: int) -> bytes:
    """Decompress data to at most `limit` bytes. Raises BadBody, MissingExtra."""
    if kind == NONE:
        return data
    if kind == GZIP:
        return _gunzip(data, limit)
    if kind == SNAPPY:
        return _unsnap(data, limit)
    if kind == LZ4:
        return codec.decompress(batch_pb2.CODEC_LZ4, data, limit)
    if kind == ZSTD:
        return _unzstd(data, limit)
    raise BadBody(f"compression type: expected 0 to {ZSTD}, got {kind}")


def check_frame(kind: int, data: bytes) -> None:
    """Raise BadBody if produced data has tiny blocks, or a layout that a usual consumer cannot read.

    This decompresses nothing. `decompress` is more lenient, because stored batches must stay readable.
    """
    if kind == LZ4:
        codec.check_lz4_frame(data, allows_linked_blocks=False)
    elif kind == ZSTD:
        _check_zstd_frames(data)
    elif kind == SNAPPY and data.startswith(_XERIAL_MAGIC):
        _check_xerial_blocks(data)


def _check_xerial_blocks(data: bytes) -> None:
    position, count = _XERIAL_HEADER_BYTES, 0
    while position < len(data):
        position, count = position + 4 + int.from_bytes(data[position : position + 4], "big"), count + 1
        codec.check_block_count(count, len(data))
    if position != len(data):
        raise BadBody(f"expected snappy blocks of {len(data)} bytes, but they end at byte {position}")


def _check_zstd_frames(data: bytes) -> None:
    zstandard = codec.zstandard_module()
    position, count = 0, 0
    while position < len(data):
        if not data.startswith(_ZSTD_MAGIC, position):
            raise BadBody(f"expected a zstd frame at byte {position}")
        try:
            header_bytes = zstandard.frame_header_size(memoryview(data)[position:])
        except zstandard.ZstdError as error:
            raise BadBody(f"the batch cannot be decompressed: {error}") from error
        checksum_bytes = 4 if data[position + 4] & _ZSTD_HAS_CHECKSUM else 0
        position, word = position + header_bytes, 0
        while not word & 1 and position <= len(data):
            word = int.from_bytes(data[position : position + 3], "little")
            position += 3 + (1 if word >> 1 & 3 == _ZSTD_REPEATED_BYTE else word >> 3)
            if (count := count + 1) > _ZSTD_BLOCKS_MAX:
                raise BadBody(
                    f"expected at most {_ZSTD_BLOCKS_MAX} zstd blocks; "
                    "compress the whole batch without flushing the compressor"
                )
        position += checksum_bytes
    if position != len(data):
        raise BadBody("consumers cannot read an unfinished zstd frame; close the compressor")


def _gunzip(data: bytes, limit: int) -> bytes:
    decompressor = zlib.decompressobj(_GZIP_WBITS)
    try:
        unpacked = decompressor.decompress(data, limit + 1)
    except zlib.error as error:
        raise BadBody(f"the batch cannot be decompressed: {error}") from error
    if len(unpacked) > limit or not decompressor.eof or decompressor.unused_data:
        raise BadBody(f"expected one gzip stream of at most {limit} bytes")
    return unpacked


def _unsnap(data: bytes, limit: int) -> bytes:
    if not data.startswith(_XERIAL_MAGIC):
        return _unsnap_block(data, limit)
    unpacked, position = bytearray(), _XERIAL_HEADER_BYTES
    while position < len(data):
        end = position + 4 + int.from_bytes(data[position : position + 4], "big")
        unpacked += _unsnap_block(data[position + 4 : end], limit - len(unpacked))
        position = end
    return bytes(unpacked)


def _unsnap_block(block: bytes, limit: int) -> bytes:
    cramjam = codec.cramjam_module("snappy")
    try:
        if not block or cramjam.snappy.decompress_raw_len(block) > limit:
            raise BadBody(f"expected a snappy block of at most {limit} bytes")
        return bytes(cramjam.snappy.decompress_raw(block))
    except cramjam.DecompressionError as error:
        raise BadBody(f"the batch cannot be decompressed: {error}") from error


def _unzstd(data: bytes, limit: int) -> bytes:
    zstandard = codec.zstandard_module()
    reader = zstandard.ZstdDecompressor().stream_reader(io.BytesIO(data), read_across_frames=True)
    unpacked = bytearray()
    try:
        while len(unpacked) <= limit and (piece := reader.read(min(_STEP_BYTES, limit + 1))):
            unpacked += piece
    except zstandard.ZstdError as error:
        raise BadBody(f"the batch cannot be decompressed: {error}") from error
    if len(unpacked) > limit:
        raise BadBody(f"expected zstd frames of at most {limit} bytes")
    return bytes(unpacked)
