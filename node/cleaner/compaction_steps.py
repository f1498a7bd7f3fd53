"""Divides the compaction of a topic into steps of bounded size.

A topic's partitions are divided into groups of consecutive numbers. Each step compacts some of these groups
into new archive files, and commits the files together with the list of partitions still to compact. Only the
last step advances the topic's `next_base`, the Raft index up to which the whole topic counts as archived.

Groups that share an archive file must be compacted in the same step. If they are too large for one step, an
earlier step splits the shared files by group.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence, Set
from itertools import zip_longest
from typing import Final

from quorumlog.node.cleaner import layout
from quorumlog.node.cleaner.facts import File, TopicFacts
from quorumlog.node.cleaner.layout import highest, reached
from quorumlog.node.cleaner.plan import Compaction, Layout, Piece, Rewrite
from quorumlog.storage.catalogue.archived_topic import CompactionProgress

GROUP_BYTES: Final = 256 << 10  # the minimum average size, since each file lists all partitions
GROUPS_MAX: Final = 64  # per topic, which bounds its number of small files


def next_step(
    topic: TopicFacts, files: Sequence[File], compaction: Compaction, step_bytes: int
) -> tuple[Rewrite, int]:
    """Plan the next step of an incremental compaction. Return the step and the bytes that it reads.

    `files` are the topic's untrimmed archive files, in order. A step exceeds `step_bytes` only if it consists
    of a single file or a single partition group (consecutive partitions that are compacted together).
    """
    current = layout.unchanged(topic.archived)
    progress = topic.archived.running_compaction
    if progress is None:
        progress = _start(topic, files, compaction)
        current = current._replace(dirty_bytes=0, dirty_since_ms=0)
    elif not progress.tombstones_before:
        # Earlier steps retained their tombstones, so the retention period must not restart.
        compaction = compaction._replace(tombstones_before=0)
    groups = _groups_by_file(topic, files, progress.group_size)
    sizes = _sizes_by_group(topic, files, progress.group_size)
    shared = {frozenset(each) for each in groups if len(each) > 1}
    chosen: set[int] = set()
    for group in sorted({each // progress.group_size for each in progress.pending}):
        linked = _linked(group, shared)
        if sum(sizes[each] for each in chosen | linked) > step_bytes:
            if chosen:
                break
            if len(linked) > 1:
                first, end = _shared_run(files, groups, linked, step_bytes)
                split = current._replace(parts=_split(topic, files, first, end, progress), progress=progress)
                return Rewrite(topic, split), sum(file.size for file in files[first:end])
        chosen |= linked
    step = _compact(topic, list(zip(files, groups, strict=True)), chosen, current, progress)
    return Rewrite(topic, step, compaction=compaction), sum(sizes[each] for each in chosen)


def _start(topic: TopicFacts, files: Sequence[File], compaction: Compaction) -> CompactionProgress:
    assert topic.backlog is not None
    last, count = topic.archived.progress or CompactionProgress(), len(topic.starts)
    dirty = {*last.young, *(number for number, size in enumerate(topic.backlog.sizes) if size)}
    dirty |= layout.beyond(reached(topic.logged_from, files), highest(topic.stored, last.ends))
    if compaction.tombstones_before:
        dirty |= {number for number, tombstones in enumerate(last.tombstones) if tombstones}
    most_groups = min(GROUPS_MAX, max(1, (topic.archived.size_bytes + topic.backlog.size) // GROUP_BYTES))
    group_size = 1
    while group_size * most_groups < count:
        group_size *= 2  # so that the groups of successive compactions nest
    return last._replace(
        next_base=max(topic.backlog.next_base, topic.archived.next_base),
        group_size=group_size,
        pending=tuple(sorted(dirty)),
        tombstones_before=compaction.tombstones_before,
        young_from=0,
    )


def _groups_by_file(topic: TopicFacts, files: Sequence[File], group_size: int) -> list[set[int]]:
    """Return, per archive file, the partition groups (partition // group_size) that have records in it."""
    groups, begins = [], topic.stored
    for file in files:
        held = layout.beyond(file.ends, begins) | {number for number, size in enumerate(file.sizes) if size}
        groups.append({number // group_size for number in held})
        begins = highest(begins, file.ends)
    return groups


def _sizes_by_group(topic: TopicFacts, files: Sequence[File], group_size: int) -> Counter[int]:
    assert topic.backlog is not None
    sizes = Counter[int]()
    for number, each in enumerate(zip_longest(topic.backlog.sizes, *(f.sizes for f in files), fillvalue=0)):
        sizes[number // group_size] += sum(each)
    return sizes


def _linked(group: int, shared: Set[frozenset[int]]) -> set[int]:
    """Return the groups of partitions that share archive files with `group`, and are compacted with it."""
    linked = {group}
    while more := [each for each in shared if each & linked and not each <= linked]:
        linked.update(*more)
    return linked


def _shared_run(
    files: Sequence[File], groups: Sequence[Set[int]], linked: Set[int], step_bytes: int
) -> tuple[int, int]:
    """Choose archive files to split by partition before a compaction; return their index range in `files`.

    Partitions are compacted in numbered groups, and `groups[i]` lists those with records in `files[i]`. The
    result is the first adjacent files, up to `step_bytes`, that each hold several groups, all in `linked`.
    """
    is_shared = [len(each) > 1 and each <= linked for each in groups]
    first = is_shared.index(True)
    end, size = first + 1, files[first].size
    while end < len(files) and is_shared[end] and (size := size + files[end].size) <= step_bytes:
        end += 1
    return first, end


def _split(
    topic: TopicFacts, files: Sequence[File], first: int, end: int, progress: CompactionProgress
) -> list[tuple[int, int] | Piece]:
    whole = Piece(files[first:end], reached(topic.stored, files[:first]), takes_log=False)
    parts: list[tuple[int, int] | Piece] = [(file.sum, file.size) for file in files]
    parts[first:end] = layout.by_group(whole, reached((), whole.files), progress)
    return parts


def _compact(
    topic: TopicFacts,
    files: Sequence[tuple[File, Set[int]]],
    chosen: Set[int],
    current: Layout,
    progress: CompactionProgress,
) -> Layout:
    pieces = [
        Piece(
            [file for file, groups in files if group in groups],
            topic.stored,
            takes_log=True,
            partitions=progress.partitions_of(group),
        )
        for group in sorted(chosen)
    ]
    kept = [(file.sum, file.size) for file, groups in files if groups.isdisjoint(chosen)]
    pending = tuple(each for each in progress.pending if each // progress.group_size not in chosen)
    return current._replace(
        # New files come first: a retained file may repeat their end offsets, and so hide records.
        parts=[*pieces, *kept],
        next_base=current.next_base if pending else max(current.next_base, progress.next_base),
        redacted_through=topic.hidden.raft_index if topic.hidden and not kept else current.redacted_through,
        progress=progress._replace(pending=pending),
    )
