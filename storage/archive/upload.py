"""Uploads an archive file to the object store, and writes the stub that will replace it."""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterator

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.storage.archive import remote_file
from quorumlog.storage.archive.remote_file import ObjectName
from quorumlog.storage.archive.request import RewriteRequest, RewriteResult
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.archive.stub import encode_stub
from quorumlog.storage.catalogue.archived import summary_of
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.files import write_all
from quorumlog.storage.format import ARCHIVE_FOOTER_BYTES, new_archive_sum


class Uploader:
    """Executes an upload request as the caller iterates over `steps`, like TopicRewriter."""

    def __init__(
        self, request: RewriteRequest, opened: OpenFiles, mark: str, present: Container[str] = ()
    ) -> None:
        """Prepare an upload, which is skipped if its object's name is in `present`."""
        self._present = present
        self.rewritten: RewriteResult | None = None
        self._request = request
        self._opened = opened
        self._mark = mark

    def steps(self) -> Iterator[int]:
        """Yield the number of bytes read at each step. Raises Corrupt, StoreUnavailable, OSError."""
        request, directory = self._request, self._opened.archive
        (sum_,) = request.files
        file, path = self._opened.open((sum_, "data")), directory.file(sum_, "data")
        size, block_bytes = file.size, remote_file.BLOCK_BYTES
        location = entry_pb2.Stub(
            folder=bytes.fromhex(request.uploads_to),
            size=size,
            index_position=size - ARCHIVE_FOOTER_BYTES - file.offset_index.size_bytes,
            block_bytes=block_bytes,
        )
        firsts = [*range(0, location.index_position, block_bytes), location.index_position]
        content_hash, md5 = new_archive_sum(), hashlib.md5(usedforsecurity=False)
        for first, end in zip(firsts, [*firsts[1:], size], strict=True):
            piece = file.read(first, end - first)
            content_hash.update(piece)
            md5.update(piece)
            location.crcs.append(crc32c(piece))
            yield len(piece)
        if (actual := int.from_bytes(content_hash.digest(), "little")) != sum_:
            raise Corrupt(file.name, 0, None, f"checksum: expected {sum_}, got {actual}")
        stub = encode_stub((request.topic_id, request.replaces), summary_of(file), location)
        stub_hash = new_archive_sum()
        stub_hash.update(stub)
        stub_sum = int.from_bytes(stub_hash.digest(), "little")
        name = ObjectName(location.folder, request.topic_id, stub_sum, request.replaces)
        if str(name) not in self._present:
            with path.open("rb") as content:
                self._opened.bucket.write_confirmed(str(name), content, md5.digest())
        temporary = directory.path / f"{request.topic_id}-stub-{self._mark}.tmp"
        written = directory.files.open(temporary, create=True)
        write_all(written, stub, 0)
        written.fsync()
        self.rewritten = RewriteResult((temporary.name,), (stub_sum,), (size,), 0, 0, ())
