"""The replicated list of the archive files that hold a topic's older records."""

from __future__ import annotations

from itertools import compress
from typing import Final, NamedTuple


class CompactionProgress(NamedTuple):
    """How far each partition is compacted. entry.proto describes the fields."""

    next_base: int = 0
    group_size: int = 1
    pending: tuple[int, ...] = ()
    tombstones_before: int = 0
    young_from: int = 0
    young: tuple[int, ...] = ()
    ends: tuple[int, ...] = ()
    records: tuple[int, ...] = ()
    tombstones: tuple[int, ...] = ()

    def partitions_of(self, group: int) -> range:
        """Return the partition numbers in a group that is compacted together, even past the topic's last."""
        return range(group * self.group_size, (group + 1) * self.group_size)


class ArchivedTopic(NamedTuple):
    """The list of a topic's archive files. Within a partition, later files hold higher offsets."""

    next_base: int  # records in segments before this one are in the files
    files: tuple[int, ...]  # content hashes, which are also the files' names
    sizes: tuple[int, ...]  # in bytes; for a stub, the size of its object
    raft_index: int  # of the entry that recorded this list
    records: int = 0  # in all files
    tombstones: int = 0  # included in `records`
    # Tombstones before this raft index have been the only record of their key since `alone_since`.
    alone_before: int = 0
    alone_since_ms: int = 0
    alone_since: int = 0  # raft index
    # By partition, the offset after the last removed tombstone. All removed tombstones had been the only
    # record of their key since `deletes_since`.
    deletes_gone: tuple[int, ...] = ()
    deletes_since: int = 0  # raft index
    redacted_through: int = 0  # the files omit all records redacted up to this raft index
    archived_ms: int = 0  # when the list was recorded; in `before`, when it was replaced
    before: ArchivedTopic | None = None  # the list that a compaction replaced, while it can be undone
    # Records that were moved into the files after the last compaction: their size, and first append time.
    dirty_bytes: int = 0
    dirty_since_ms: int = 0
    progress: CompactionProgress | None = None  # if set, a file may end at 0 for partitions that it lacks
    remote: frozenset[int] = frozenset()  # the stubs among `files`; `before` never has any

    @property
    def running_compaction(self) -> CompactionProgress | None:
        """The progress of the topic's unfinished compaction, or None if none is running."""
        return self.progress if self.progress is not None and self.progress.pending else None

    @property
    def all_files(self) -> tuple[int, ...]:
        """All files to retain, without duplicates, including those kept to undo the last compaction."""
        return self.files if self.before is None else tuple(dict.fromkeys((*self.files, *self.before.files)))

    @property
    def all_sizes(self) -> tuple[int, ...]:
        """The local size in bytes of each file in `all_files`. A stub counts as 0."""
        if self.before is None and not self.remote:
            return self.sizes
        before = self.before or NOT_ARCHIVED
        sizes = dict(zip((*self.files, *before.files), (*self.sizes, *before.sizes), strict=True))
        return tuple((sizes | dict.fromkeys(self.remote, 0)).values())

    def is_deletion_gone(self, partition: int, offset: int) -> bool:
        """Return whether compaction removed a tombstone that a consumer at `offset` has not read yet."""
        return partition < len(self.deletes_gone) and offset < self.deletes_gone[partition]

    @property
    def size_bytes(self) -> int:
        """The total size of the topic's current archive files, local and remote."""
        return sum(self.sizes)

    @property
    def remote_bytes(self) -> int:
        """The total size of the topic's files in the object store."""
        return sum(compress(self.sizes, map(self.remote.__contains__, self.files))) if self.remote else 0


NOT_ARCHIVED: Final = ArchivedTopic(1, (), (), 0)
