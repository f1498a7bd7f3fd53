"""Dead bytes: batches of a topic that are still on this node's disk, though no reader can get them.

They are counted by whole files, as a partition's size is: each stored batch counts as one or the other.
"""

from __future__ import annotations

import asyncio
from collections import Counter

from quorumlog.node.machine.topics import Topic
from quorumlog.storage.log import Log
from quorumlog.storage.view import ActiveView, SealedView


async def dead_bytes(topic: Topic, log: Log) -> Counter[int]:
    """Return the dead bytes by partition. Other calls go on meanwhile. Raises Damaged."""
    dead = Counter[int]()

    def count(view: ActiveView | SealedView, *, is_replaced: bool) -> bool:
        """Count a file; return whether later ones may have dead bytes, too."""
        has_more = is_replaced
        for number, partition in enumerate(topic.partitions):
            end = view.next_offset(topic.topic_id, number) or 0
            if is_replaced or end <= partition.start_offset:
                dead[number] += view.body_bytes(topic.topic_id, number)
            has_more |= end < partition.start_offset
        return has_more

    archived = log.archive.topics.get(topic.topic_id)
    if archived is not None:
        in_use = set(archived.files)
        for file in set(archived.all_files):
            if file in log.archive.here:
                count(log.archive.open(file).view, is_replaced=file not in in_use)
                await asyncio.sleep(0)
    for base in log.bases:
        if base >= log.first_index and log.has_view(base):
            if not count(log.open_view(base), is_replaced=archived is not None and base < archived.next_base):
                return dead
            await asyncio.sleep(0)
    count(log.views.active, is_replaced=False)
    return dead
