"""Rewrites a topic's older records into archive files, omitting obsolete records.

Compaction reads the records twice: once to find the newest record of each key, and once to write those. A
batch that retains all its records is copied unchanged. One that loses some is rebuilt: it covers the same
offset range and lists the remaining offsets. Consecutive small batches are merged if the request asks for it.
Finally, the new files are verified against the original records.

A malformed batch is copied unchanged unless it is redacted. Some Kafka clients can read records from it, so
the partition's later tombstones do not expire: a deleted key could reappear.

A spared job is retained even if it is trimmed or superseded. While readers see it, the tombstone of its key
is not the key's only record. So the result reports the job as young, which postpones tombstones' expiry.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from contextlib import suppress
from dataclasses import replace

from quorumlog.proto.batch import ENCODING_KAFKA, BatchColumns, BatchError, decode_checked_batch
from quorumlog.proto.extras import MissingExtra
from quorumlog.storage.archive.filtering import decode_unless_malformed, filter_batch, without
from quorumlog.storage.archive.merging import Merger, must_split, oldest, split
from quorumlog.storage.archive.newest import NewestRecords
from quorumlog.storage.archive.request import Outcome, RewriteFailed, RewriteRequest, RewriteResult
from quorumlog.storage.archive.rewrite_check import RewriteCheck
from quorumlog.storage.archive.source import OpenFiles, RefillSource, TopicSource
from quorumlog.storage.archive.upload import Uploader
from quorumlog.storage.archive.writer import FILE_BYTES, ArchiveWriter
from quorumlog.storage.catalogue.batch_file import Batch
from quorumlog.storage.errors import Corrupt, NoSpace, StorageError, StoreUnavailable
from quorumlog.storage.format.keyring import Keyring
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.format.rewinds import rewound

_LOOK_BYTES = 1 << 20  # between two checks of the free space


def rewrite_all(
    requests: Sequence[RewriteRequest], opened: OpenFiles, mark: str, file_bytes: int = FILE_BYTES
) -> Iterator[int | Outcome]:
    """Write the archive files for each request. Yield byte counts as progress, then its result or error."""
    archive = opened.archive
    outage: StoreUnavailable | None = None
    for number, request in enumerate(requests):
        if request.bucket and outage is not None:  # each would wait for its own timeout
            yield RewriteFailed(str(outage))
            continue
        try:
            opened.begin(request)
            results: list[RewriteResult] = []
            done = looked = 0
            for size in _steps(request, opened, f"{number}-{mark}", file_bytes, results):
                if done >= looked:
                    looked = done + _LOOK_BYTES
                    if archive.files.free_bytes(archive.path) < request.keep_free_bytes:
                        raise NoSpace(f"less than {request.keep_free_bytes >> 20} MiB of disk space is free")
                done += size
                yield size
        except Corrupt as corruption:
            yield corruption
        except (BatchError, MissingExtra) as error:
            yield RewriteFailed(f"a batch cannot be decoded: {error}")
        except (StorageError, OSError) as error:
            outage = error if isinstance(error, StoreUnavailable) else outage
            yield RewriteFailed(str(error))
        else:
            yield replace(results[-1], read_bytes=done)


def _steps(
    request: RewriteRequest, opened: OpenFiles, mark: str, file_bytes: int, results: list[RewriteResult]
) -> Iterator[int]:
    """Rewrite, upload, or both. The result of each is added to `results`."""
    if request.extents or not request.uploads_to:
        rewriter = TopicRewriter(request, opened, mark, file_bytes)
        yield from rewriter.steps()
        assert rewriter.rewritten is not None
        results.append(rewriter.rewritten)
    if request.uploads_to:
        uploader = Uploader(request, opened, mark)
        yield from uploader.steps_for(results[0]) if results else uploader.steps()
        assert uploader.rewritten is not None
        results.append(uploader.rewritten)


class TopicRewriter:
    """Rewrites a topic's older records into archive files as the caller iterates over `steps`."""

    def __init__(
        self, request: RewriteRequest, opened: OpenFiles, mark: str, file_bytes: int = FILE_BYTES
    ) -> None:
        """Prepare to rewrite a topic into archive files. `mark` makes their temporary names unique."""
        self.rewritten: RewriteResult | None = None
        self._request = request
        self._opened = opened
        self._redacted = request.redacted_offsets()
        self._keyring = Keyring.from_text(request.keys)
        self._source = TopicSource(
            opened, request.files, request.segments, self._keyring, request.aborted_ranges()
        )
        if request.objects:
            self._source = RefillSource(opened, request, self._keyring)
        self._writer = ArchiveWriter(opened.archive, request, mark, file_bytes)
        self._newest = NewestRecords(opened.archive.path)
        self._records = [0] * len(request.extents)
        self._deletes_gone = [0] * len(request.extents)
        self._young_bytes = 0
        self._first_young: BatchRow | None = None
        self._outliving: list[int] = []  # the Raft indexes of batches with a job whose key is deleted

    def steps(self) -> Iterator[int]:
        """Rewrite the records, yielding the number of bytes read at each step.

        Raises Corrupt, RewriteMismatch, BatchError, KeyMissing, NotAuthentic, OSError, SyncFailed.
        """
        if self._request.newest_only:
            yield from self._find_newest()
        yield from self._write()
        writer, young = self._writer, self._first_young
        writer.finish()
        rewritten = RewriteResult(
            tuple(writer.names),
            tuple(writer.sums),
            tuple(writer.sizes),
            sum(self._records),
            self._newest.tombstones,
            tuple(self._deletes_gone),
            young_bytes=self._young_bytes,
            young_since_ms=young.append_time_ms if young else 0,
            young_from=min([*self._outliving, *([young.raft_index] if young else [])], default=0),
            ends=tuple(end for _, end in self._request.extents),
            partition_records=tuple(self._records),
            partition_tombstones=tuple(
                self._newest.tombstones_in[each] for each in range(len(self._records))
            ),
        )
        self._opened.names.update(zip(rewritten.files, rewritten.names, strict=True))
        product = TopicSource(self._opened, rewritten.files, (), self._keyring)
        yield from RewriteCheck(self._request, self._source, rewritten, product).steps()
        self.rewritten = rewritten

    def _batches(self) -> Iterator[tuple[int, BatchRow, bytes]]:
        for partition, first in self._request.starts():
            for row, body in self._source.batches(self._request.topic_id, partition, first):
                row = rewound(self._request.rewinds, row)
                is_split = must_split(self._request, row, body, first)
                for batch in split(row, body, first) if is_split else [(row, body)]:
                    yield partition, *batch

    def _find_newest(self) -> Iterator[int]:
        newest = self._newest
        malformed_in = -1  # the partition of the last malformed batch
        for partition, row, body in self._batches():
            yield len(body)
            if not self._request.compacts(row):
                continue
            if row.is_private:  # no reader of keys sees it, so it must replace no value
                newest.add_retained(partition, row.count)
                continue
            if (columns := decode_unless_malformed(row, body)) is None:
                malformed_in = partition
                newest.add_retained(partition, row.count)
                continue
            tombstones_go = row.raft_index < self._request.tombstones_before
            # Kafka readers such as schema registries wait for the record at end - 1.
            _, end = self._request.extents[partition]
            keeps_last = row.encoding == ENCODING_KAFKA and row.next_offset == end
            exempt = row.count if partition == malformed_in else int(keeps_last)
            start = self._request.readable_start(partition)
            pinned = _positions(row, columns, {x for x in self._request.pinned(partition, row) if x >= start})
            newest.add(partition, columns, tombstones_go=tombstones_go, exempt=exempt, pinned=pinned)
        newest.finish()

    def _write(self) -> Iterator[int]:
        last_gone = self._newest.last_gone
        number = 0  # of the next record that is compacted
        merger, current = Merger(), 0
        for partition, row, body in self._batches():
            if partition != current:
                self._store(current, merger.flush())
                current = partition
            size, kept = len(body), list(range(row.count))
            if self._request.compacts(row):
                kept = self._with_pinned(partition, row, body, number)
                if number <= last_gone.get(partition, -1) < number + row.count:
                    self._note_gone(partition, row, body, last_gone[partition] - number)
                number += row.count
            elif self._request.newest_only:
                self._young_bytes += size
                young = oldest(row, body)
                self._first_young = min(self._first_young or young, young)  # rows compare by their raft index
            if partition in self._redacted:
                kept = without(row, body, self._redacted[partition], kept)
            trimmed = self._request.trimmed(partition, row)
            if len(trimmed) == row.span:
                kept = []
            elif kept and trimmed:
                with suppress(MissingExtra):  # trimmed records must not block a move
                    if decode_unless_malformed(row, body) is not None:
                        kept = without(row, body, trimmed, kept)
            row, body = filter_batch(row, body, kept)
            if row.count:
                self._records[partition] += row.count
                self._store(partition, merger.add(row, body) if self._request.merges else [(row, body)])
            yield size
        self._store(current, merger.flush())

    def _with_pinned(self, partition: int, row: BatchRow, body: bytes, number: int) -> list[int]:
        """Return the positions that survive compaction in a batch whose first record has this number."""
        kept, outliving = self._newest.kept(number, row.count), self._newest.outliving
        if len(kept) == row.count or not (pinned := self._request.pinned(partition, row)):
            return kept
        if outliving and not outliving.isdisjoint(range(number, number + row.count)):
            self._outliving.append(oldest(row, body).raft_index)
        return sorted({*kept, *_positions(row, decode_checked_batch(row.header(), body), pinned)})

    def _store(self, partition: int, batches: Sequence[Batch]) -> None:
        for row, body in batches:
            self._writer.add(partition, *self._keyring.encrypt(self._request.key_id, row, body))

    def _note_gone(self, partition: int, row: BatchRow, body: bytes, position: int) -> None:
        deltas = decode_checked_batch(row.header(), body).offset_deltas
        self._deletes_gone[partition] = row.base_offset + deltas[position] + 1


def _positions(row: BatchRow, columns: BatchColumns, offsets: Set[int]) -> list[int]:
    """Return the positions in a batch of the records at these offsets."""
    deltas = columns.offset_deltas if offsets else ()
    return [position for position, delta in enumerate(deltas) if row.base_offset + delta in offsets]
