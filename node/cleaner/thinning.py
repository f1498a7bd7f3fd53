"""Plans for the archive files that spared jobs keep alive. A part of the planner.

*Thinning* rewrites a file without its trimmed records once they are at least half of it, so one waiting job
does not keep the records after it on disk. A remote file is not thinned.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorumlog.node.cleaner import layout
from quorumlog.node.cleaner.facts import Facts, File, TopicFacts
from quorumlog.node.cleaner.plan import Piece, Rewrite


def thinning(facts: Facts, topic: TopicFacts, step_bytes: int) -> Rewrite | None:
    """Plan to thin about `step_bytes` of a topic's files. Return None if none is due."""
    if topic.archived.running_compaction or topic.is_unclean:
        return None
    files = list(_files(facts, topic))
    parts: list[tuple[int, int] | Piece] = []
    small: list[tuple[File, Sequence[int]]] = []  # the tiny files directly before this one
    for file, begins, is_due in files:
        may_merge = topic.archived.progress is None
        if is_due and step_bytes > 0:
            step_bytes -= file.size
            del parts[len(parts) - len(small) :]
            merged = [*(each for each, _ in small), file]
            parts.append(Piece(merged, small[0][1] if small else begins, takes_log=False))
            small = []
        else:
            parts.append((file.sum, file.size))
            is_tiny = may_merge and file.size < layout.TINY_BYTES and not file.is_remote
            small = [*small, (file, begins)] if is_tiny else []
    if not any(isinstance(each, Piece) for each in parts):
        return None
    return Rewrite(topic, layout.unchanged(topic.archived)._replace(parts=parts))


def beyond_size_limit(facts: Facts) -> dict[int, Sequence[int]]:
    """Return by topic id the offsets before which the log's size limit deletes spared jobs.

    They go last: only if the newer files that hold nothing but spared jobs reach the limit by themselves.
    """
    if (left_bytes := facts.limits.size_bytes) is None:
        return {}
    files = [
        (file, topic.topic_id)
        for topic in facts.topics.values()
        if not topic.settings.is_compacted
        for file, _, is_due in _files(facts, topic)
        if not (is_due or file.is_remote or layout.beyond(file.ends, topic.starts))
    ]
    ends: dict[int, Sequence[int]] = {}
    for file, topic_id in sorted(files, key=lambda each: (each[0].last_ms, each[0].next_base), reverse=True):
        if left_bytes <= 0 and file.last_ms:
            ends[topic_id] = layout.highest(ends.get(topic_id, ()), file.ends)
        left_bytes -= file.size
    return ends


def _files(facts: Facts, topic: TopicFacts) -> Iterator[tuple[File, Sequence[int], bool]]:
    """Yield the files of a topic with spared records, where each begins, and whether it is due."""
    if not (topic.spared and facts.files.keys() >= set(topic.archived.files)):
        return
    begins: Sequence[int] = [0] * len(topic.starts)
    for file in map(facts.files.__getitem__, topic.archived.files):
        offsets = needed = 0
        for number in layout.beyond(file.ends, begins):
            first, end = begins[number], file.ends[number]
            offsets += end - first
            needed += max(0, end - max(first, topic.starts[number]))
            needed += topic.spared[number].count(first, end) if number in topic.spared else 0
        # A new leader does not know how many records a file has, and may thin it once more.
        records = facts.file_records.get(file.sum, offsets) if file.last_ms else 0
        is_due = not file.is_remote and records > 0 and 2 * needed <= records
        yield file, layout.highest(topic.stored, begins), is_due
        begins = layout.highest(begins, file.ends)
