"""Segments and archive files of one topic, and random records for them."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from quorumlog.proto.batch import ENCODING_MERGED, Record, decode_batch, encode_batch
from quorumlog.proto.batch_pb2 import CODEC_ZSTD
from quorumlog.proto.checksum import crc32c
from quorumlog.storage.archive.archive import Archive
from quorumlog.storage.archive.merging import split
from quorumlog.storage.archive.request import RewriteRequest, RewriteResult
from quorumlog.storage.archive.rewrite import TopicRewriter
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.archive.writer import ArchiveWriter, name_files
from quorumlog.storage.catalogue.archived_topic import ArchivedTopic
from quorumlog.storage.catalogue.batch_file import Batch
from quorumlog.storage.format.keyring import Keyring
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.lifecycle.quarantine import Quarantine
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from tests.support.simulated_disk import SimulatedDisk

TOPIC: Final = 3
MALFORMED: Final = (Record(b""),) * 2  # Shelf.write stores this batch with an invalid body
Batches = Sequence[Sequence[Record]]
KEY = bytes(range(32))


class Shelf:
    """An archive on a disk of its own, with one topic."""

    def __init__(self) -> None:
        self.directory = SegmentDirectory(SimulatedDisk(), Path("/archive"))
        self.archive = Archive(self.directory, Quarantine([], lambda _: True))
        self.rewritten: RewriteResult | None = None

    def write(self, partitions: Sequence[Batches]) -> RewriteRequest:
        """Write the records as they are; return an order for them."""
        ends = [sum(map(len, batches)) for batches in partitions]
        request = RewriteRequest(TOPIC, 0, (), (), 100, tuple((0, end) for end in ends))
        writer = ArchiveWriter(self.directory, request, "m", 1 << 20)
        for number, batches in enumerate(partitions):
            offset = 0
            for records in batches:
                header, body = encode_batch(records, CODEC_ZSTD)
                if records is MALFORMED:
                    body = b"\xff" * len(body)
                    header.body_crc32c = crc32c(body)
                writer.add(number, BatchRow.of(header, 10 + offset, offset, 1_000 + offset, 0), body)
                offset += len(records)
        writer.finish()
        name_files(self.directory, writer.names, writer.sums)
        self.name(writer.sums, writer.sizes)
        return replace(request, files=tuple(writer.sums))

    def name(self, files: Sequence[int], sizes: Sequence[int]) -> None:
        for file in files:
            self.archive.found(file)
        self.archive.topics = {TOPIC: ArchivedTopic(100, tuple(files), tuple(sizes), 1)}

    def rewrite(self, request: RewriteRequest, file_bytes: int = 400) -> RewriteResult:
        rewriter = TopicRewriter(request, OpenFiles(self.directory, self.directory), "m", file_bytes)
        for _ in rewriter.steps():
            pass
        assert rewriter.rewritten is not None
        self.archive.adopt(rewriter.rewritten)
        self.name(rewriter.rewritten.files, rewriter.rewritten.sizes)
        return rewriter.rewritten

    def read(self, partition: int) -> dict[int, Record]:
        """Read all from the start, as a consumer does."""
        found: dict[int, Record] = {}
        offset = 0
        while offset < self.archive.end(TOPIC, partition):
            located = self.archive.rows(TOPIC, partition, offset, 300, 3)
            if not located:
                break
            for file, row in located:
                assert row.next_offset > offset
                columns = decode_batch(row.header(), file.read(row.position, row.body_size))
                for position, delta in enumerate(columns.offset_deltas):
                    found[row.base_offset + delta] = columns.record(position)
                offset = row.next_offset
        return found


KEYS = Keyring([KEY])


def contents(batches: Sequence[Batch]) -> list[tuple[object, ...]]:
    found: list[tuple[object, ...]] = []
    for batch in batches:
        for row, body in split(*batch) if batch[0].encoding == ENCODING_MERGED else [batch]:
            columns = decode_batch(row.header(), body)
            origin = row.base_offset, row.span, row.append_time_ms, row.raft_index
            found.append((origin, list(columns.offset_deltas), columns.records()))
    return found


def random_record(dice: random.Random) -> Record:
    value = dice.choice([None, b"", dice.randbytes(20), b"x" * dice.choice([200, 3_000])])
    key = dice.choice([None, b"", *(b"%d" % dice.randrange(60) for _ in range(5))])
    return Record(value, key, dice.choice([(), (("h", b"1"), ("h", b""))]), dice.randrange(-5, 10**13))
