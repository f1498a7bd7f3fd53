"""The actions that the cleaner plans: trimming partitions, deleting segments, rewriting archive files."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorumlog.node.cleaner.facts import File, TopicFacts
from quorumlog.proto import entry_pb2
from quorumlog.storage.catalogue.archived_topic import CompactionProgress


class Refill(NamedTuple):
    """Where the records of a lost object come from, and which of them stay lost."""

    objects: tuple[str, ...]
    gaps: tuple[entry_pb2.LostRange, ...]


class Piece(NamedTuple):
    """Specifies which records to copy from old archive files or log segments into new archive files."""

    files: Sequence[File]
    starts: Sequence[int]  # by partition: the first offset to keep
    takes_log: bool  # whether it includes the topic's records in the log, up to Layout.log_end
    partitions: range | None = None  # None: all
    # The new files are stubs. With `takes_log`, the result is uploaded; otherwise its one file is, unchanged.
    uploads: bool = False
    refill: Refill | None = None  # its one file is a stub whose object is lost


class Layout(NamedTuple):
    """The planned list of a topic's archive files: existing files to keep, and new ones to write."""

    parts: Sequence[tuple[int, int] | Piece]  # a retained file's checksum and size, or a piece to write
    next_base: int
    redacted_through: int
    dirty_bytes: int = 0
    dirty_since_ms: int = 0
    progress: CompactionProgress | None = None  # only in a step of a compaction; without the step's results

    @property
    def log_end(self) -> int:
        """The Raft index before which records are copied from log segments to the new archive files."""
        return max(self.next_base, self.progress.next_base if self.progress else 0)

    @property
    def pieces(self) -> list[Piece]:
        """The sets of records that must be written to new archive files."""
        return [part for part in self.parts if isinstance(part, Piece)]


class Compaction(NamedTuple):
    """The rules for which records a compaction may remove."""

    young_after_ms: int
    tombstones_before: int


class Rewrite(NamedTuple):
    """A planned replacement of one topic's archive files, which compacts them if `compaction` is set."""

    topic: TopicFacts
    layout: Layout
    undo: Layout | None = None  # for the files of the topic's undo
    compaction: Compaction | None = None
    upload_bytes: int = 0

    @property
    def remote_bytes(self) -> int:
        """The size of the files that it downloads."""
        return sum(file.size for piece in self.layout.pieces for file in piece.files if file.is_remote)


class Drop(NamedTuple):
    """The decision to delete the segments before the entry index `base`."""

    base: int
    starts: Mapping[int, Sequence[int]]  # new start offsets of the topics that lose records to a log limit


@dataclass(slots=True)
class Plan:
    """The actions of one cleaning pass. All are quick except `rewrites`, which write archive files."""

    trims: dict[int, Sequence[int]] = field(default_factory=dict)  # new start offsets, by topic id
    # By topic id: the log's size limit deletes the spared jobs before these offsets.
    dropped_jobs: dict[int, Sequence[int]] = field(default_factory=dict)
    drop: Drop | None = None
    rolls: bool = False  # the active segment must be sealed
    drop_undos: list[int] = field(default_factory=list)  # topics whose undo files are deleted
    erasures: list[int] = field(default_factory=list)  # topics to purge of aborted batches
    releases: dict[int, Rewrite] = field(default_factory=dict)  # by topic id; they only release files
    rewrites: list[Rewrite] = field(default_factory=list)  # valid only after all `trims`
    keep_free_bytes: int = 0  # disk space to leave free during the rewrites
    waiting_bytes: int = 0  # bytes of compacted topics that are ready for compaction
    due_bytes: int = 0  # an estimate of what all due compactions and moves have to read
    blockers: list[str] = field(default_factory=list)  # why a due deletion is blocked
