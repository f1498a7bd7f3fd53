"""Layout: which archive files of a topic stay, and which are written again. A part of the planner."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from typing import Final, NamedTuple

from quorumlog.node.cleaner.facts import File, TopicFacts
from quorumlog.node.cleaner.plan import Layout, Piece
from quorumlog.storage.archive.archived_topic import ArchivedTopic

# A move merges the last files into the new one while they are tiny, or at most twice the size of what follows
# them. So a topic has few small files, and a record is copied a few times, however often it moves.
TINY_BYTES: Final = 1 << 20
SMALL_BYTES: Final = 64 << 20


class Logged(NamedTuple):
    """Records of a topic that move out of the segments before `next_base`."""

    next_base: int
    size: int
    since_ms: int


def has_gap(topic: TopicFacts, files: Mapping[int, File]) -> bool:
    """Are there offsets in neither files nor log? Release 35a39b7 dropped files that had no records."""
    last = files.get(topic.archived.files[-1]) if topic.archived.files else None
    if last is None and topic.archived.files:
        return False
    return not _covers(highest(topic.starts, last.ends if last else ()), topic.logged_from)


def released(topic: TopicFacts, files: Mapping[int, File]) -> Layout | None:
    """Return the layout without the files that the topic's starts have passed; None: its first file stays."""
    archived = topic.archived
    first = files.get(archived.files[0]) if archived.files else None
    if not archived.files or (first is not None and not _covers(topic.starts, first.ends)):
        return None
    kept = _kept(topic, archived, files)
    return _unchanged(archived, kept) if len(kept) < len(archived.files) else None


def moved(
    topic: TopicFacts, archived: ArchivedTopic, files: Mapping[int, File], logged: Logged | None
) -> Layout | None:
    """Return the layout that has the logged records, too, and no redacted ones; None: a file is corrupt.

    `archived`: the topic's files, or those of its undo.
    """
    kept = _kept(topic, archived, files)
    is_unclean = topic.hidden is not None and archived.redacted_through < topic.hidden.raft_index
    if all(file in files for file, _ in kept):
        parts = _rewritten(topic, archived, [files[file] for file, _ in kept], logged)
    elif is_unclean or archived is not topic.archived:
        return None
    else:
        tail = Piece((), highest(topic.starts, topic.logged_from), takes_log=True)
        parts = [*kept, tail] if logged else [*kept]
    layout = _unchanged(archived, parts)
    if topic.hidden is not None:
        layout = layout._replace(redacted_through=topic.hidden.raft_index)
    if logged is None:
        return layout
    return layout._replace(
        next_base=logged.next_base,
        dirty_bytes=archived.dirty_bytes + logged.size,
        dirty_since_ms=archived.dirty_since_ms or logged.since_ms,
    )


def compacted(topic: TopicFacts, files: Mapping[int, File], next_base: int) -> Layout | None:
    """Return the layout in which all records before a segment are written again; None: a file is corrupt."""
    kept = [files.get(file) for file, _ in _kept(topic, topic.archived, files)]
    if None in kept:
        return None
    piece = Piece([file for file in kept if file], topic.starts, takes_log=True)
    through = topic.hidden.raft_index if topic.hidden else topic.archived.redacted_through
    return Layout([piece], max(next_base, topic.archived.next_base), through)


def highest(offsets: Sequence[int], others: Sequence[int]) -> list[int]:
    """Return the higher offset for each partition. A file lacks the partitions that were added later."""
    return list(map(max, zip_longest(offsets, others, fillvalue=0)))


def _covers(offsets: Sequence[int], others: Sequence[int]) -> bool:
    return all(offset >= other for offset, other in zip(offsets, others, strict=False))


def _unchanged(archived: ArchivedTopic, parts: Sequence[tuple[int, int] | Piece]) -> Layout:
    dirty = archived.dirty_bytes, archived.dirty_since_ms
    return Layout(parts, archived.next_base, archived.redacted_through, *dirty)


def _kept(topic: TopicFacts, archived: ArchivedTopic, files: Mapping[int, File]) -> list[tuple[int, int]]:
    """Return sum and size of the files that cover offsets from the topic's starts on.

    A file without records counts too: only it says that its offsets are a gap. A corrupt file stays until the
    starts have passed a later one, or the whole archive.
    """
    if archived is topic.archived and topic.logged_from and _covers(topic.starts, topic.logged_from):
        return []
    kept: list[tuple[int, int]] = []
    covered = topic.starts
    for sum_, size in zip(archived.files, archived.sizes, strict=True):
        file = files.get(sum_)
        if file is not None and _covers(topic.starts, file.ends):
            kept.clear()
        elif file is None or not _covers(covered, file.ends):
            kept.append((sum_, size))
            covered = highest(covered, file.ends if file else ())
    return kept


def _rewritten(
    topic: TopicFacts, archived: ArchivedTopic, kept: Sequence[File], logged: Logged | None
) -> list[tuple[int, int] | Piece]:
    """Return the parts for intact files: only those with redacted records or an old key are written again."""
    count = len(kept)
    if logged is not None:
        size = logged.size
        while count and kept[count - 1].size < min(SMALL_BYTES, max(TINY_BYTES, 2 * size)):
            count -= 1
            size += kept[count].size
    parts: list[tuple[int, int] | Piece] = []
    begins: Sequence[int] = [0] * len(topic.starts)
    for file in kept[:count]:
        is_unclean = _is_unclean(topic, archived, begins, file.ends)
        piece = Piece((file,), highest(topic.starts, begins), takes_log=False)
        parts.append(piece if is_unclean else (file.sum, file.size))
        begins = highest(begins, file.ends)
    if logged is not None:
        parts.append(Piece(kept[count:], highest(topic.starts, begins), takes_log=True))
    return parts


def _is_unclean(
    topic: TopicFacts, archived: ArchivedTopic, begins: Sequence[int], ends: Sequence[int]
) -> bool:
    """May a file with these offsets hold something that has to leave the disks?"""
    hidden = topic.hidden
    if hidden is None or archived.redacted_through >= hidden.raft_index:
        return False
    if archived.redacted_through < hidden.key_index:
        return True
    for partition, offsets in hidden.offsets.items():
        if partition < len(ends):
            # Redacting a trimmed record removes the trimmed records before it, too: its key is not known.
            end = max(ends[partition], topic.starts[partition])
            if bisect_left(offsets, begins[partition]) < bisect_left(offsets, end):
                return True
    return False
