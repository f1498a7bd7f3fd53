"""Finds which of a tiered topic's files and segments are beyond its local retention, from the catalogue."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable
from typing import Final

from quorumlog.node.cleaner.facts import LocalWindow
from quorumlog.node.cleaner.layout import SMALL_BYTES
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from quorumlog.storage.format.rewinds import rewound_ms

_END: Final = 2**64 - 1


def object_bytes_for(segment_bytes: int) -> int:
    """Return the size from which a file is uploaded: below a segment's, so that one segment can fill one."""
    return min(SMALL_BYTES, segment_bytes) // 2


def local_window(
    machine: LogMachine, topic: Topic, now_ms: int, object_bytes: int, movable: Callable[[int], int] = int
) -> LocalWindow:
    """Describe a topic's local data. Call it through Reader.look_up. `now_ms` is 0 if unknown.

    `movable` lowers a segment's first index to where the log can start.

    The size limit covers the whole topic, because files and segments mix partitions: one idle partition would
    otherwise keep them all local.
    """
    offset_indexes, settings = machine.offset_indexes, topic.settings
    offset_indexes.load_catalogue()
    archived = machine.archives.topics.get(topic.topic_id, NOT_ARCHIVED)
    summaries = offset_indexes.archive.files_of(topic.topic_id).summaries if archived.files else {}
    keys = [(topic.topic_id, number) for number in range(len(topic.partitions))]
    extents, times = list(map(offset_indexes.catalogue.extents, keys)), offset_indexes.catalogue.times
    active_bytes = sum(offset_indexes.active.body_bytes(*key) for key in keys)
    limit_bytes = settings.local_retention_bytes * len(keys) or math.inf
    until_ms = now_ms - settings.local_retention_ms if settings.local_retention_ms and now_ms else -math.inf

    def logged_from(base: int) -> tuple[int, int]:
        """Return the topic's bytes from a segment on, and the first sealed segment that has some of them."""
        sizes, firsts = zip(*(each.in_segments(base, _END) for each in extents), strict=True)
        return sum(sizes) + active_bytes, min(firsts)

    def is_due(next_base: int, last_ms: int, newer_bytes: int) -> bool:
        return (
            newer_bytes >= limit_bytes
            or rewound_ms(offset_indexes.rewinds, next_base - 1, last_ms) <= until_ms
        )

    def stays(base: int) -> bool:
        _, first = logged_from(base)
        if first == _END:
            return True
        return not is_due(times[first].next_base, times[first].last_append_time_ms, logged_from(first + 1)[0])

    first_base = max(archived.next_base, machine.log_start)
    logged_bytes = newer_bytes = logged_from(first_base)[0]
    local_bytes = logged_bytes + archived.size_bytes - archived.remote_bytes
    if not (settings.is_tiered and object_bytes):
        return LocalWindow(local_bytes=local_bytes)
    bases = sorted(base for base in times if base >= first_base)
    count = bisect_left(bases, True, key=stays)
    due_base = movable(times[bases[count - 1]].next_base) if count else 0
    due: dict[int, int] = {}
    is_final, tail_bytes = False, 0  # the small files at the end may still be merged
    left = len(archived.files) - len(archived.remote)
    for sum_, size in zip(reversed(archived.files), reversed(archived.sizes), strict=True):
        if not left:
            break
        tail_bytes += size
        is_final = is_final or tail_bytes >= object_bytes or sum_ in archived.remote
        if sum_ not in archived.remote:
            left -= 1
            if (
                is_final
                and (each := summaries.get(sum_))
                and is_due(each.next_base, each.last_append_time_ms, newer_bytes)
            ):
                due[sum_] = size
        newer_bytes += size
    due_log_bytes = logged_bytes - logged_from(due_base)[0] if due_base > first_base else 0
    return LocalWindow(object_bytes, local_bytes, list(due)[::-1], sum(due.values()), due_base, due_log_bytes)
