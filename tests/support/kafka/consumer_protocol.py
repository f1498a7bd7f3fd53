"""A member of a KIP-848 group, driven request by request."""

from __future__ import annotations

from uuid import uuid4

from kio.schema.errors import ErrorCode

from tests.support.kafka.wire import errors_of
from tests.support.waiting import eventually

GROUP = "g"


class Member:
    """`assigned` is its last assignment, as partitions by topic id. It reports nothing by itself."""

    def __init__(self, wire, group=GROUP, **fields):
        self.wire, self.group, self.id, self.epoch, self.assigned = wire, group, str(uuid4()), 0, {}
        self.fields = {"subscribed_topic_names": ["t"], "rebalance_timeout": 60_000} | fields

    def beat(self, owned=None, version=1, **fields):
        """Send a heartbeat, and return its error code."""
        request = {"group_id": self.group, "member_id": self.id, "member_epoch": self.epoch} | fields
        if owned is not None:
            request["topic_partitions"] = [{"topic_id": x, "partitions": each} for x, each in owned.items()]
        self.response = response = self.wire.call("ConsumerGroupHeartbeat", version, **request)
        if not response.error_code and response.member_epoch > 0:
            self.id, self.epoch = response.member_id, response.member_epoch
            self.assigned = {x.topic_id: list(x.partitions) for x in response.assignment.topic_partitions}
        return response.error_code

    def join(self, **fields):
        return self.beat({}, **self.fields | {"member_epoch": 0} | fields)

    def leave(self, epoch=-1):
        return self.beat(member_epoch=epoch, instance_id=self.fields.get("instance_id"))

    @property
    def count(self):
        return sum(map(len, self.assigned.values()))

    def until(self, count, *, reports=True):
        """Send heartbeats until the assignment has this many partitions."""

        def has_count():
            assert self.beat(self.assigned if reports else None) == ErrorCode.none
            return self.count == count

        eventually(has_count)
        return self

    def commit(self, offset, version=9, topic="t", partitions=(0,), **fields):
        offsets = [{"partition_index": each, "committed_offset": offset} for each in partitions]
        topics = [{"name": topic, "partitions": offsets}]
        request = {"group_id": self.group, "member_id": self.id, "generation_id_or_member_epoch": self.epoch}
        return errors_of(self.wire.call("OffsetCommit", version, topics=topics, **request | fields))

    def fetch_offset(self, **fields):
        group = {"group_id": self.group, "member_id": self.id, "member_epoch": self.epoch} | fields
        group["topics"] = [{"name": "t", "partition_indexes": [0]}]
        (found,) = self.wire.call("OffsetFetch", 9, groups=[group]).groups
        return found.error_code or found.topics[0].partitions[0].committed_offset


def settled(wire, count=4, **fields):
    """Return a member that has acknowledged this many partitions."""
    member = Member(wire, **fields)
    assert member.join() == ErrorCode.none
    return member.until(count).until(count)


def described(wire, group=GROUP):
    return wire.call("ConsumerGroupDescribe", 1, group_ids=[group]).groups[0]
