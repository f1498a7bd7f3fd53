"""Fills a response with the next records of a read that follows one key."""

from __future__ import annotations

from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Selection
from quorumlog.node.requests.call import deadline_of
from quorumlog.node.service.key_search import KeySearch, Limits
from quorumlog.node.service.topic_read import TopicRead
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsResponse

INDEXING_S: Final = 3.0  # then a read responds, and the index is completed in the background
_VERIFYING_S: Final = 0.5


async def fill_with_key(
    raft_group: RaftGroup, read: TopicRead, response: ConsumeRecordsResponse, count: int, size: int
) -> list[Selection]:
    """Add records, advance the read, and return the batches that it has used. It never waits for appends."""
    assert read.key is not None, "only a read of a key has such pages"
    index, ranges = await raft_group.keys.of(read.topic), read.unread_ranges()
    deadline = deadline_of(read.call, 2 * INDEXING_S)
    if not await index.cover(
        ranges, raft_group.conversions.reads, Deadline.after(deadline.left_s / 2, deadline.clock)
    ):
        return []
    search = KeySearch(raft_group, index, read.key, ranges, reverse=read.is_reverse)
    await search.fill(response, Limits(count, size, deadline_of(read.call, _VERIFYING_S), read.call.reserve))
    read.check_offsets(skips_lost=True)  # the search skips what was trimmed before it or meanwhile
    for number, offsets in ranges.items():
        left = search.ranges.get(number)
        if read.is_reverse:
            read.offsets[number] = 0 if left is None else left.stop
        else:
            read.offsets[number] = offsets.stop if left is None else left.start
    # A partition that has only been skipped through still starts at its oldest record.
    read.unbegun -= {each.partition for each in response.records} | (ranges.keys() - search.ranges.keys())
    read.is_drained = not search.ranges
    return search.chosen


def still_searching(read: TopicRead) -> Refusal:
    """Return the refusal of a reverse read whose empty page could be taken for a key without records."""
    problem = f"{read.topic.name}: this node is still building the topic's key index; retry"
    return Refusal(Reason.BUSY, problem, indexing="true")
