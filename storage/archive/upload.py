"""Uploads an archive file to the object store, and writes the stub that will replace it."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Container, Generator, Iterator
from dataclasses import replace

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.storage.archive.request import RewriteRequest, RewriteResult
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.catalogue.archived import summary_of
from quorumlog.storage.catalogue.batch_file import BatchFile
from quorumlog.storage.disk.files import write_all
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import ARCHIVE_FOOTER_BYTES, new_archive_sum, remote_file
from quorumlog.storage.format.remote_file import ObjectName
from quorumlog.storage.tiering.stub import encode_stub


class Description:
    """An archive file's stub and checksums. They are known once `steps` has been iterated."""

    def __init__(self, file: BatchFile, folder: bytes, topic_id: int, replaces: int) -> None:
        self.stub = b""
        self.name = ObjectName(folder, topic_id, 0, replaces)
        self._file = file

    def steps(self, *consumers: Callable[[bytes], object]) -> Iterator[int]:
        """Read the file, pass it to the consumers, and yield the bytes read at each step. Raises Corrupt."""
        file, size, block_bytes = self._file, self._file.size, remote_file.BLOCK_BYTES
        location = entry_pb2.Stub(
            folder=self.name.folder,
            size=size,
            index_position=size - ARCHIVE_FOOTER_BYTES - file.offset_index.size_bytes,
            block_bytes=block_bytes,
        )
        firsts = [*range(0, location.index_position, block_bytes), location.index_position]
        for first, end in zip(firsts, [*firsts[1:], size], strict=True):
            piece = file.read(first, end - first)
            for consume in consumers:
                consume(piece)
            location.crcs.append(crc32c(piece))
            yield len(piece)
        self.stub = encode_stub((self.name.topic_id, self.name.replaces), summary_of(file), location)
        stub_hash = new_archive_sum()
        stub_hash.update(self.stub)
        self.name = self.name._replace(stub=int.from_bytes(stub_hash.digest(), "little"))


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
        (sum_,) = self._request.files
        name, stub = yield from self._upload(sum_)
        size = self._opened.open((sum_, "data")).size
        self.rewritten = RewriteResult((name,), (stub,), (size,), 0, 0, (), uploaded=(stub,))

    def steps_for(self, written: RewriteResult) -> Iterator[int]:
        """Upload the files that a rewrite has just written, except a small last one, which may still grow."""
        names, files, uploaded = list(written.names), list(written.files), []
        for number in range(len(files) - (written.sizes[-1] < self._request.object_bytes)):
            names[number], files[number] = yield from self._upload(files[number])
            uploaded.append(files[number])
        self.rewritten = replace(written, names=tuple(names), files=tuple(files), uploaded=tuple(uploaded))

    def _upload(self, sum_: int) -> Generator[int, None, tuple[str, int]]:
        """Return the temporary name of the new stub, and its content hash."""
        request, opened, directory = self._request, self._opened, self._opened.archive
        file = opened.open((sum_, "data"))
        described = Description(file, bytes.fromhex(request.uploads_to), request.topic_id, request.replaces)
        content_hash, md5 = new_archive_sum(), hashlib.md5(usedforsecurity=False)
        if sum_ in opened.names:  # this process has just compared it with its sources
            yield from described.steps(md5.update)
        else:
            yield from described.steps(md5.update, content_hash.update)
            if (actual := int.from_bytes(content_hash.digest(), "little")) != sum_:
                raise Corrupt(file.name, 0, None, f"checksum: expected {sum_}, got {actual}")
        if str(described.name) not in self._present:
            with opened.path_of(sum_).open("rb") as content:
                opened.bucket.write_confirmed(str(described.name), content, md5.digest())
        temporary = directory.path / f"{request.topic_id}-stub-{sum_}-{self._mark}.tmp"
        written = directory.files.open(temporary, create=True)
        write_all(written, described.stub, 0)
        written.fsync()
        return temporary.name, described.name.stub
