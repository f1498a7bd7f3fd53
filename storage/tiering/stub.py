"""A stub: the small local file that stands for an archive file in the object store.

It takes that file's place in the topic's list, so nodes copy, scrub, repair and delete it like any archive
file. It holds the file's catalogue entry, so only reading records needs the store.
"""

from __future__ import annotations

from array import array
from typing import NamedTuple

from google.protobuf.message import DecodeError

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.catalogue.archived import FileSummary
from quorumlog.storage.catalogue.batch_file import BatchFile, Report, read_checked, read_origin
from quorumlog.storage.disk.files import File
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import ARCHIVE_HEADER, ARCHIVE_HEADER_BYTES, STUB_MAGIC, SUM, VERSION
from quorumlog.storage.format.remote_file import ObjectName, RemoteFile
from quorumlog.storage.lifecycle.quarantine import SealedFile


class Stub(NamedTuple):
    """A decoded stub."""

    origin: tuple[int, int]  # as in BatchFile
    summary: FileSummary
    remote: RemoteFile


def encode_stub(origin: tuple[int, int], summary: FileSummary, location: entry_pb2.Stub) -> bytes:
    """Return a stub's bytes. `location` has the fields that describe the object."""
    fields = {name: value for name, value in summary._asdict().items() if name != "remote"}
    stub = entry_pb2.Stub(**fields)
    stub.MergeFrom(location)
    header = ARCHIVE_HEADER.pack(STUB_MAGIC, VERSION, 0, ARCHIVE_HEADER_BYTES, *origin)
    parts = header, stub.SerializeToString(deterministic=True)
    return b"".join(part + SUM.pack(masked(crc32c(part))) for part in parts)


def open_archive_file(file: File, sum_: int, report: Report | None = None) -> BatchFile | Stub:
    """Read the archive file or stub with this content hash. Raises Corrupt."""
    name = SealedFile(sum_, "data").name
    if file.pread(len(STUB_MAGIC), 0) != STUB_MAGIC:
        return BatchFile.of_file(file, name, report)
    topic_id, replaces = origin = read_origin(file, name, STUB_MAGIC)
    content = read_checked(file, name, ARCHIVE_HEADER_BYTES, file.size() - ARCHIVE_HEADER_BYTES - SUM.size)
    try:
        stub = entry_pb2.Stub.FromString(content)
    except DecodeError as error:
        raise Corrupt(name, ARCHIVE_HEADER_BYTES, None, str(error)) from error
    object_name = ObjectName(stub.folder, topic_id, sum_, replaces)
    remote = RemoteFile(object_name, stub.size, stub.index_position, stub.block_bytes, array("I", stub.crcs))
    summary = FileSummary(
        stub.first_append_time_ms,
        stub.last_append_time_ms,
        stub.next_base,
        array("Q", stub.ends),
        array("I", stub.sizes),
        array("q", stub.largest_ms),
        stub.planned_after,
        remote,
    )
    return Stub(origin, summary, remote)
