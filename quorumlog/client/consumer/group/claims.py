"""The claims of the SQL offset stores, and where a partition begins if the database has no row for it.

A row is written when a partition is first claimed, before any record is delivered or any offset is committed.
So a committed offset without a row was reached with another database, or without one. The cluster also has an
offset that nobody has committed: where a new group begins, or where a seek has put it. A row starts there.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorumlog.client.base import errors
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.group.options import Claim
from quorumlog.proto import service_pb2 as pb


class DetailedClaim(Claim):
    """A partition assignment for an offset store, with the resets and restores that affect its offset."""

    sought_at: int = 0  # a stored offset whose fence is lower is older than a seek
    restored_ends: tuple[tuple[int, int], ...] = ()  # fence and offset: see GroupOffset
    first_offset: int | None = None  # of a new row, once choose_first_offsets() has run


class RowsMissing(errors.GroupFenced):
    """A store needs `first_offset` for these partitions. The consumer handles this, or rejoins its group."""

    def __init__(self, partitions: Sequence[TopicPartition], *, rebuilds: bool) -> None:
        super().__init__("the database has no offset for a partition")
        self.partitions = partitions
        self.rebuilds = rebuilds


async def choose_first_offsets(
    connection: Connection,
    group: str,
    missing: RowsMissing,
    claims: Mapping[TopicPartition, DetailedClaim],
    assignments: Mapping[TopicPartition, pb.GroupOffset],
) -> bool:
    """Set `first_offset` in the claims without a row. Return False if the member must rejoin first.

    Raises OffsetsMissing if the application has to choose.
    """
    topics = {each.topic for each in missing.partitions}
    request = pb.DescribeGroupRequest(group=group, topics=topics, consistency=pb.CONSISTENCY_LINEARIZABLE)
    try:
        described: pb.DescribeGroupResponse = await connection.call(request)
    except errors.Unavailable:
        return False
    found = {(each.topic, each.partition): each for each in described.partitions}
    for place in missing.partitions:
        claim, partition = claims[place], found.get(place)
        if partition is None or partition.granted_at != claim.fence:  # a later owner may have committed
            return False
        if not _was_committed(described, partition, claim.offset):
            claim.first_offset = claim.offset
        elif missing.rebuilds:
            claim.first_offset = partition.start
            assignments[place].metadata = ""  # its notes describe what the lost database had read
        else:
            raise errors.OffsetsMissing(
                f"group {group} has committed offset {claim.offset} of {place.topic}/{place.partition}, "
                "but the database has no offset for that partition",
                metadata={"group": group, "topic": place.topic, "partition": str(place.partition)},
            )
    return True


def _was_committed(group: pb.DescribeGroupResponse, partition: pb.GroupPartition, offset: int) -> bool:
    """Return whether a commit has set an offset, rather than the partition's first assignment."""
    if not (group.settings.latest or group.settings.start_time_ms) and offset > partition.start:
        return True
    # The first assignment stamps the offset with the time of its event. If the history has dropped that
    # event, nobody can tell, so the application has to choose.
    return all(each.kind != "assigned" or each.time_ms != partition.commit_ms for each in group.events)
