"""The request to rewrite a topic's older records into archive files, and its result, both sent as JSON."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, TypeAlias

from quorumlog.storage.archive.filtering import within
from quorumlog.storage.errors import Corrupt, StorageError
from quorumlog.storage.format.aborted import AbortedRange, AbortedRanges
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.format.rewinds import rewound_ms


class RewriteFailed(StorageError):
    """Rewriting a topic's records into archive files failed; the message says why."""


@dataclass(frozen=True, slots=True)
class RewriteRequest:
    """A request to rewrite a topic's older records into new archive files. Its inputs are immutable."""

    topic_id: int
    replaces: int  # raft index of the entry that names these files; 0: there are none
    files: tuple[int, ...]  # archive files that hold the topic now
    segments: tuple[int, ...]  # bases of sealed segments with the records after them
    next_base: int  # of the segment that follows
    extents: tuple[tuple[int, int], ...]  # by partition: the first offset to retain, and the end offset
    newest_only: bool = False  # compact: retain only the newest record of each key
    tombstones_before: int = 0  # raft index; tombstones in earlier entries are deleted
    merges: bool = False  # small native batches are merged
    redacted: tuple[tuple[int, int], ...] = ()  # partition and offset of each record to erase
    keys: str = field(default="", repr=False)  # secret: see Keyring.to_text
    key_id: int = 0  # of the key that encrypts the result; 0: it is plain
    young_after_ms: int = 0  # batches appended later are not compacted; 0: all are
    keep_free_bytes: int = 0  # the rewrite fails if less disk space is free
    rewinds: tuple[tuple[int, int], ...] = ()  # applied to the output's append times; see rewinds.py
    with_timestamps: bool = False  # the files store each partition's largest timestamp: feature level 4
    # Partition, producer id, first and end offset; ascending.
    aborted: tuple[tuple[int, int, int, int], ...] = ()
    bucket: str = ""  # the URL of the object store, for an upload or for stubs among `files`
    # A folder in hex, to which the result is uploaded. Without `extents`, the file in `files` is, unchanged.
    uploads_to: str = ""
    object_bytes: int = 0  # the last file of a result is not uploaded if it is smaller
    objects: tuple[str, ...] = ()  # archive files in the bucket, read in place of a lost object
    # By partition, and only for a topic with jobs.
    spared: tuple[tuple[int, ...], ...] = ()  # ascending offsets that only a redaction removes
    readable_from: tuple[int, ...] = ()  # before this offset, only the spared records are retained
    held_from: tuple[int, ...] = ()  # compaction removes nothing from this offset on

    def readable_start(self, partition: int) -> int:
        """Return the first offset that ordinary readers see."""
        return max(self.extents[partition][0], self.readable_from[partition] if self.readable_from else 0)

    def trimmed(self, partition: int, row: BatchRow) -> Sequence[int]:
        """Return the offsets of a batch that are trimmed and not spared, ascending."""
        offsets = range(row.base_offset, min(row.next_offset, self.readable_start(partition)))
        spared = set(within(row, self.spared[partition])) if offsets and self.spared else None
        return [each for each in offsets if each not in spared] if spared else offsets

    def pinned(self, partition: int, row: BatchRow) -> set[int]:
        """Return the offsets of a batch that compaction must retain."""
        offsets = set(within(row, self.spared[partition])) if self.spared else set()
        if self.held_from:
            first = max(row.base_offset, self.held_from[partition], self.readable_start(partition))
            offsets.update(range(first, row.next_offset))
        return offsets

    def compacts(self, row: BatchRow) -> bool:
        """Return whether compaction applies to a batch: it was requested, and the batch is old enough."""
        time_ms = rewound_ms(self.rewinds, row.raft_index, row.append_time_ms)
        return self.newest_only and not 0 < self.young_after_ms < time_ms

    def starts(self) -> list[tuple[int, int]]:
        """Return the partitions that have records to rewrite, each with its first offset."""
        return [(partition, first) for partition, (first, end) in enumerate(self.extents) if first < end]

    def redacted_offsets(self) -> dict[int, list[int]]:
        """Return the offsets of the redacted records, ascending, by partition."""
        offsets: dict[int, list[int]] = {}
        for partition, offset in sorted(self.redacted):
            offsets.setdefault(partition, []).append(offset)
        return offsets

    def aborted_ranges(self) -> dict[int, AbortedRanges]:
        """Return the ranges of aborted transactions, by partition."""
        ranges: dict[int, dict[int, list[AbortedRange]]] = {}
        for partition, producer_id, first, end in self.aborted:
            ranges.setdefault(partition, {}).setdefault(producer_id, []).append(AbortedRange(first, end, 0))
        return dict(ranges)

    def to_json(self) -> str:
        """Serialize the request as JSON."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> RewriteRequest:
        """Parse the output of `to_json`."""
        fields = _read(text)
        for name in ("extents", "redacted", "rewinds", "aborted", "spared"):
            fields[name] = tuple(map(tuple, fields[name]))
        return cls(**fields)


@dataclass(frozen=True, slots=True)
class RewriteResult:
    """The archive files that a rewrite produced. They are complete and durable, but have temporary names."""

    names: tuple[str, ...]  # temporary file names
    files: tuple[int, ...]  # content hashes
    sizes: tuple[int, ...]  # in bytes
    records: int
    tombstones: int
    deletes_gone: tuple[int, ...]  # by partition: offset after the last removed tombstone, or 0
    read_bytes: int = 0  # total, including verification
    # The batches that were too young for a compaction: their size, first append time and first raft index.
    young_bytes: int = 0
    young_since_ms: int = 0
    young_from: int = 0
    uploaded: tuple[int, ...] = ()  # the stubs among `files`
    # By partition.
    ends: tuple[int, ...] = ()
    partition_records: tuple[int, ...] = ()
    partition_tombstones: tuple[int, ...] = ()


Outcome: TypeAlias = RewriteResult | Corrupt | RewriteFailed


def outcome_to_json(outcome: Outcome) -> str:
    """Serialize the result or error of an archive rewrite as one line of JSON."""
    if isinstance(outcome, Corrupt):
        return json.dumps({"damaged": [outcome.file, outcome.position, outcome.entry, outcome.reason]})
    return json.dumps(asdict(outcome) if isinstance(outcome, RewriteResult) else {"failed": str(outcome)})


def outcome_from_json(text: str) -> Outcome:
    """Parse the result or error of an archive rewrite from a line of JSON."""
    fields = _read(text)
    if "damaged" in fields:
        return Corrupt(*fields["damaged"])
    return RewriteFailed(fields["failed"]) if "failed" in fields else RewriteResult(**fields)


def _read(text: str) -> dict[str, Any]:
    fields = json.loads(text)
    return {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}
