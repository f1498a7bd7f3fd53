"""Chooses which archive files of a topic are retained and which are rewritten. A part of the planner."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import accumulate, compress, count, zip_longest
from operator import ge, gt
from typing import Final, NamedTuple

from quorumlog.node.cleaner.facts import File, TopicFacts
from quorumlog.node.cleaner.plan import Layout, Piece, Refill
from quorumlog.node.machine.archive.archives import MAX_FILES
from quorumlog.storage.catalogue.archived_topic import ArchivedTopic, CompactionProgress

# A move merges the last small files into the new one if that is FAN_IN times as large as each, or not small.
# From TINY_BYTES on, a record is therefore written at most four times.
TINY_BYTES: Final = 16 << 10  # a smaller file is always merged
SMALL_BYTES: Final = 64 << 20
FAN_IN: Final = 16
# Once half of the allowed files are in use, moves merge more, so that each topic has fewer files.
MANY_FILES: Final = MAX_FILES // 2
_EAGER_BYTES: Final = 1 << 20


class LoggedRecords(NamedTuple):
    """Describes a topic's records that are to be copied from log segments to archive files."""

    next_base: int
    size: int
    since_ms: int
    ends: list[int]  # by partition; 0: it has none


def has_gap(topic: TopicFacts, files: Mapping[int, File]) -> bool:
    """Return whether some of a topic's offsets are covered by neither its archive files nor the log.

    Early builds of quorumlog left such gaps, by deleting archive files that compaction had emptied.
    """
    last = files.get(topic.archived.files[-1]) if topic.archived.files else None
    if (last is None and topic.archived.files) or topic.archived.progress:  # a compaction closes gaps
        return False
    return not _covers(highest(topic.stored, last.ends if last else ()), topic.logged_from)


def released(topic: TopicFacts, files: Mapping[int, File]) -> Layout | None:
    """Plan to delete a topic's archive files that hold only trimmed records. Return None if it has none."""
    archived = topic.archived
    candidates = archived.files if archived.progress and any(topic.stored) else archived.files[:1]
    if all(file is not None and not _covers(topic.stored, file.ends) for file in map(files.get, candidates)):
        return None
    kept = _kept(topic, archived, files)
    return _unchanged(archived, kept) if len(kept) < len(archived.files) else None


def unchanged(archived: ArchivedTopic) -> Layout:
    """Return a Layout that keeps all of a topic's archive files as they are."""
    return _unchanged(archived, list(zip(archived.files, archived.sizes, strict=True)))


def moved(
    topic: TopicFacts,
    archived: ArchivedTopic,
    files: Mapping[int, File],
    logged: LoggedRecords | None,
    step_bytes: int,
    download_bytes: int = 0,
) -> Layout | None:
    """Plan how to add records from log segments (`logged`) to a topic's archive files (`archived`).

    The plan also rewrites about `step_bytes` of the files that hold redacted records, to erase those records;
    later plans rewrite the rest. Of remote files it rewrites at most `download_bytes`, for that reason or
    because tiering was turned off. Return None if a corrupt file makes this impossible.
    """
    kept = _kept(topic, archived, files)
    running = archived.running_compaction
    is_unclean = topic.hidden is not None and archived.redacted_through < topic.hidden.raft_index
    # A new file with all partitions would have to be split before the compaction's next step.
    grouping = running if archived is topic.archived and topic.settings.is_compacted else None
    parts: list[tuple[int, int] | Piece]
    if all(file in files for file, _ in kept):
        whole = [files[file] for file, _ in kept]
        first = len(whole)
        if logged is not None and grouping is None:
            clean = highest(topic.stored, archived.progress.ends if archived.progress else ())
            small_bytes = topic.window.object_bytes or SMALL_BYTES
            first -= _merge_count(whole, clean, logged.size, small_bytes, is_eager=len(files) >= MANY_FILES)
        parts, is_unclean = _cleaned(topic, archived, whole[:first], step_bytes)
        if archived.remote:
            is_unclean |= _limit_downloads(topic, whole[:first], parts, download_bytes)
        tail = Piece(whole[first:], reached(topic.stored, whole[:first]), takes_log=True)
    elif is_unclean or archived is not topic.archived:
        return None
    else:
        parts, tail = [*kept], Piece((), highest(topic.stored, topic.logged_from), takes_log=True)
    if logged is not None:
        parts += by_group(tail, logged.ends, grouping) if grouping else [tail]
    layout = _unchanged(archived, parts)
    if topic.hidden is not None and not is_unclean:
        layout = layout._replace(redacted_through=topic.hidden.raft_index)
    if logged is None:
        return layout
    if running is not None and logged.next_base <= running.next_base:  # that compaction covers them
        return layout._replace(next_base=logged.next_base)
    return layout._replace(
        next_base=logged.next_base,
        dirty_bytes=archived.dirty_bytes + logged.size,
        dirty_since_ms=archived.dirty_since_ms or logged.since_ms,
    )


def uploadable(topic: TopicFacts, files: Mapping[int, File]) -> list[File]:
    """Return a topic's files that are due for upload, except those that a redaction must rewrite first."""
    due = list(filter(None, map(files.get, topic.window.due_files)))
    if not due or not topic.is_unclean:
        return due
    begins: Sequence[int] = [0] * len(topic.starts)
    unclean = set()
    for file in filter(None, map(files.get, topic.archived.files)):
        if not file.is_remote and _is_unclean(topic, topic.archived, begins, file):
            unclean.add(file.sum)
        begins = highest(begins, file.ends)
    return [file for file in due if file.sum not in unclean]


def uploaded(topic: TopicFacts, files: Sequence[File]) -> Layout:
    """Plan to replace these archive files of a topic with stubs."""
    pieces = {file.sum: Piece((file,), topic.stored, takes_log=False, uploads=True) for file in files}
    archived = topic.archived
    pairs = zip(archived.files, archived.sizes, strict=True)
    return _unchanged(archived, [pieces.get(sum_, (sum_, size)) for sum_, size in pairs])


def refilled(topic: TopicFacts, file: File, starts: Sequence[int], refill: Refill) -> Layout:
    """Plan to replace the stub of a lost object with a local file."""
    piece, archived = Piece((file,), starts, takes_log=False, refill=refill), topic.archived
    pairs = zip(archived.files, archived.sizes, strict=True)
    return _unchanged(archived, [piece if pair[0] == file.sum else pair for pair in pairs])


def untrimmed(topic: TopicFacts, files: Mapping[int, File]) -> list[File]:
    """Return a topic's archive files that are not fully trimmed. Do not call it if any file is corrupt."""
    return [files[file] for file, _ in _kept(topic, topic.archived, files)]


def by_group(piece: Piece, ends: Sequence[int], progress: CompactionProgress) -> list[Piece]:
    """Split one planned archive write into several, one per range of partitions compacted together."""
    groups = {number // progress.group_size for number in beyond(ends, piece.starts)}
    return [piece._replace(partitions=progress.partitions_of(group)) for group in sorted(groups)]


def beyond(offsets: Sequence[int], others: Sequence[int]) -> set[int]:
    """Return the partitions whose offset in `offsets` is higher than in `others`."""
    return set(compress(count(), map(gt, offsets, others)))


def reached(offsets: Sequence[int], files: Sequence[File]) -> list[int]:
    """Return `offsets` (one per partition), each raised to the highest end offset in these archive files."""
    return list(map(max, zip_longest(offsets, *(file.ends for file in files), fillvalue=0)))


def highest(offsets: Sequence[int], others: Sequence[int]) -> list[int]:
    """Return the element-wise maximum of two lists of partition offsets, which may differ in length."""
    return list(map(max, zip_longest(offsets, others, fillvalue=0)))


def _covers(offsets: Sequence[int], others: Sequence[int]) -> bool:
    return all(map(ge, offsets, others))


def _unchanged(archived: ArchivedTopic, parts: Sequence[tuple[int, int] | Piece]) -> Layout:
    dirty = archived.dirty_bytes, archived.dirty_since_ms
    return Layout(parts, archived.next_base, archived.redacted_through, *dirty)


def _kept(topic: TopicFacts, archived: ArchivedTopic, files: Mapping[int, File]) -> list[tuple[int, int]]:
    """Return the checksum and size of each archive file that still covers untrimmed offsets.

    That includes a file that compaction left empty, which shows that its records were removed and not lost. A
    corrupt file's offsets are unknown, so it is kept until a later file or the whole archive is trimmed.
    """
    if archived is topic.archived and topic.logged_from and _covers(topic.stored, topic.logged_from):
        return []
    kept: list[tuple[int, int]] = []
    covered = topic.stored
    for sum_, size in zip(archived.files, archived.sizes, strict=True):
        file = files.get(sum_)
        if file is not None and archived.progress is None and _covers(topic.stored, file.ends):
            kept.clear()
        elif file is None or not _covers(covered, file.ends):
            kept.append((sum_, size))
            covered = highest(covered, file.ends if file else ())
    return kept


def _merge_count(
    kept: Sequence[File], clean: Sequence[int], size: int, small_bytes: int, *, is_eager: bool
) -> int:
    """Return how many of the newest archive files to merge with `size` bytes of newly archived records.

    Files that end at or before the offsets in `clean` are already compacted, and are never merged.
    """
    merged = largest = 0
    for number, file in enumerate(reversed(kept), start=1):
        if _covers(clean, file.ends) or file.size >= small_bytes or file.is_remote:
            break
        is_tiny = file.size < (max(_EAGER_BYTES, 2 * size) if is_eager else TINY_BYTES)
        size, largest = size + file.size, max(largest, file.size)
        if size >= min(FAN_IN * largest, small_bytes) or (is_tiny and merged == number - 1):
            merged = number
        if size >= 2 * small_bytes:
            break
    return merged


def _cleaned(
    topic: TopicFacts, archived: ArchivedTopic, kept: Sequence[File], step_bytes: int
) -> tuple[list[tuple[int, int] | Piece], bool]:
    """Plan to rewrite the archive files that hold redacted records or use an old encryption key.

    Return the planned file list, and whether `step_bytes` forced some files to be left for later.
    """
    parts: list[tuple[int, int] | Piece] = [(file.sum, file.size) for file in kept]
    hidden = topic.hidden
    if hidden is None or archived.redacted_through >= hidden.raft_index:
        return parts, False
    pieces: dict[int, Piece] = {}
    begins: Sequence[int] = [0] * len(topic.starts)
    for number, file in enumerate(kept):
        if _is_unclean(topic, archived, begins, file):
            pieces[number] = Piece((file,), highest(topic.stored, begins), takes_log=False)
        begins = highest(begins, file.ends)
    # Only files from before the oldest round can be left over, so later redactions cannot starve it.
    index = hidden.key_index or hidden.oldest.raft_index
    old = [number for number in pieces if kept[number].planned_after < index]
    fitting = 1 + bisect_left(list(accumulate(kept[number].size for number in old)), step_bytes)
    if is_partial := fitting < len(old):
        # A new file records the topic's last archive entry. An empty step first moves that past `index`.
        pieces = {number: pieces[number] for number in old[:fitting] if topic.archived.raft_index >= index}
    return [pieces.get(number, part) for number, part in enumerate(parts)], is_partial


def _limit_downloads(
    topic: TopicFacts, kept: Sequence[File], parts: list[tuple[int, int] | Piece], left_bytes: int
) -> bool:
    """Postpone the rewrites of remote files in `parts` beyond `left_bytes`, and return whether there are any.

    If tiering is off, the remaining bytes are used to bring other remote files back.
    """
    rewritten = [
        number for number, file in enumerate(kept) if file.is_remote and isinstance(parts[number], Piece)
    ]
    is_postponed = False
    for number in sorted(rewritten, key=lambda each: kept[each].planned_after):  # none starves
        if (left_bytes := left_bytes - kept[number].size) < 0:
            parts[number], is_postponed = (kept[number].sum, kept[number].size), True
    begins = topic.stored
    for number, file in enumerate(() if topic.settings.is_tiered else kept):
        if file.is_remote and number not in rewritten:
            if (left_bytes := left_bytes - file.size) < 0:
                break
            parts[number] = Piece((file,), begins, takes_log=False)
        begins = highest(begins, file.ends)
    return is_postponed


def _is_unclean(topic: TopicFacts, archived: ArchivedTopic, begins: Sequence[int], file: File) -> bool:
    """Return whether an archive file may hold redacted records or use a retired encryption key."""
    hidden, ends = topic.hidden, file.ends
    clean_through = max(archived.redacted_through, file.planned_after)
    if hidden is None or clean_through >= hidden.raft_index:
        return False
    if clean_through < hidden.key_index:
        return True
    for partition, offsets in hidden.offsets.items():
        if partition < len(ends) and ends[partition]:
            # Redacting a trimmed record also erases the trimmed ones before it: its key is unknown.
            end = max(ends[partition], topic.starts[partition])
            if bisect_left(offsets, begins[partition]) < bisect_left(offsets, end):
                return True
    return False
