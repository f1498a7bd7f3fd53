"""Compression codecs for batch bodies. Their packages are optional, and are imported on first use."""

from __future__ import annotations

from functools import cache
from typing import Any

from quorumlog.proto import batch_pb2
from quorumlog.proto.extras import require


class BadBody(ValueError):
    """The bytes are invalid for the codec, or would decompress to more than the size limit."""


def load_codec(codec: int) -> None:
    """Import the package of a codec. Raises MissingExtra."""
    if codec == batch_pb2.CODEC_LZ4:
        lz4_frame()
    elif codec == batch_pb2.CODEC_ZSTD:
        zstandard_module()


def compress(codec: int, body: bytes) -> bytes:
    """Compress a body with a codec. Raises MissingExtra."""
    if codec == batch_pb2.CODEC_LZ4:
        packed: bytes = lz4_frame().compress(body)
    else:
        packed = zstandard_module().ZstdCompressor().compress(body)
    return packed


def decompress(codec: int, body: bytes, limit: int) -> bytes:
    """Decompress a body. Raises BadBody if it exceeds `limit` bytes, or MissingExtra."""
    return _decompress_lz4(body, limit) if codec == batch_pb2.CODEC_LZ4 else _decompress_zstd(body, limit)


def _decompress_lz4(body: bytes, limit: int) -> bytes:
    decompressor = lz4_frame().LZ4FrameDecompressor()
    try:
        unpacked: bytes = decompressor.decompress(body, max_length=limit)
    except RuntimeError as error:
        raise BadBody(f"the batch cannot be decompressed: {error}") from error
    if not decompressor.eof or decompressor.unused_data:
        raise BadBody(f"expected one lz4 frame of at most {limit} bytes")
    return unpacked


def _decompress_zstd(body: bytes, limit: int) -> bytes:
    zstandard = zstandard_module()
    try:
        # The library ignores max_output_size if the frame declares a size, so check that size first.
        size: int = zstandard.frame_content_size(body)
        if not 0 <= size <= limit:
            raise BadBody(
                f"expected one zstd frame with a declared size of at most {limit} bytes, got {size}"
            )
        decompressor = zstandard.ZstdDecompressor()
        unpacked: bytes = decompressor.decompress(body, max_output_size=limit, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise BadBody(f"the batch cannot be decompressed: {error}") from error
    return unpacked


@cache
def lz4_frame() -> Any:
    """Return the module lz4.frame. Raises MissingExtra."""
    require("compression", "lz4 compression", "lz4")
    import lz4.frame

    return lz4.frame


@cache
def zstandard_module() -> Any:
    """Return the module zstandard. Raises MissingExtra."""
    require("compression", "zstd compression", "zstandard")
    import zstandard

    return zstandard
