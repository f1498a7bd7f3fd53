"""Refuses a compare-and-set that is based on a redacted value, so that the value is not written back."""

from __future__ import annotations

from bisect import bisect_left

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.proto import service_pb2
from quorumlog.proto.reason import Reason
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED


def check_read_value(machine: LogMachine, topic: Topic, read: service_pb2.ReadValue) -> None:
    """Raise Refusal if the record may have been redacted since the writer loaded its copy of the topic.

    The offsets of a redaction are known only until they are erased. After that, any value may be among them.
    """
    redacted_at = machine.redactions.last_index(topic.topic_id)
    if redacted_at <= read.redacted_at:
        return
    hidden = machine.redactions.hidden(topic.topic_id, read.partition)
    is_hidden = bisect_left(hidden, read.offset) < bisect_left(hidden, read.offset + 1)
    if (
        is_hidden
        or machine.archives.topics.get(topic.topic_id, NOT_ARCHIVED).redacted_through > read.redacted_at
    ):
        problem = f"{topic.name}/{read.partition}: the value at offset {read.offset} may have been redacted"
        raise Refusal(
            Reason.GUARD_FAILED, problem, guard="redacted", topic=topic.name, redacted_at=redacted_at
        )
