"""Verified downloads of remote files."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Iterator

from quorumlog.proto.checksum import crc32c
from quorumlog.storage.archive.remote_file import RemoteFile
from quorumlog.storage.bucket import Bucket
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.files import File, write_all
from quorumlog.storage.segment_directory import SegmentDirectory


def download(bucket: Bucket, remote: RemoteFile, piece: int) -> Iterator[bytes]:
    """Yield a piece in chunks, and verify it after the last. Raises StoreUnavailable, Corrupt."""
    (first, end), crc = remote.span(piece), 0
    for chunk in bucket.read_range(str(remote.name), first, end):
        crc = crc32c(chunk, crc)
        yield chunk
    if crc != remote.crcs[piece]:
        reason = f"crc up to position {end}: expected {remote.crcs[piece]:#010x}, got {crc:#010x}"
        raise Corrupt(bucket.where(str(remote.name)), first, None, reason)


def spool(directory: SegmentDirectory, chunks: Iterable[bytes]) -> File:
    """Write a file without a name, whose disk space is freed with its last reference. Raises OSError."""
    path = directory.path / f"download-{secrets.token_hex(8)}.tmp"
    file, position = directory.files.open(path, create=True), 0
    directory.files.unlink(path)
    try:
        for chunk in chunks:
            write_all(file, chunk, position)
            position += len(chunk)
    except BaseException:
        file.truncate(0)  # the traceback may refer to the file until a garbage collection
        raise
    return file
