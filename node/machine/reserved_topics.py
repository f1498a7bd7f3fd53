"""Distinguishes internal topics from user topics with the same names.

quorumlog's first release reserved no names, so an old user topic may be named like an internal one (`_audit`,
`_later.7`). A topic therefore counts as internal only if its settings or partition count match too. Clients
can no longer create topics with such names, nor change an old one so that it matches.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.topics import Topic, Topics
from quorumlog.proto.delays import PREFIX, queue_of, topic_of
from quorumlog.proto.identity import AUDIT_TOPIC


def is_audit_topic(topic: Topic) -> bool:
    """Return whether this is the internal audit topic, and not an older user topic with the same name."""
    return topic.name == AUDIT_TOPIC and topic.settings.retention_bytes > 0


def queue_id_of(topic: Topic) -> int | None:
    """Return the id of the queue whose timers or delayed jobs the topic holds; None for any other topic."""
    return queue_of(topic.name, topic.topic_id, len(topic.partitions))


def hidden_jobs_of(group: Group, topics: Topics) -> Topic | None:
    """Return the topic with a queue's delayed jobs from below feature level 8, if it has one."""
    topic = topics.named(topic_of(group.group_id))
    return topic if topic is not None and queue_id_of(topic) is not None else None


def timed_topic_id(topic: Topic) -> int | None:
    """Return the id of the topic for whose jobs this one holds timers; None if it holds no timers."""
    if queue_id_of(topic) is None:
        return None
    source = topic.name.removeprefix(PREFIX).partition(".")[2]
    return int(source) if source else None


def read_ends(topic: Topic, groups: Groups) -> Sequence[int]:
    """Return how far a hidden topic's queue has finished with each lane. Any other topic gets nothing."""
    group = groups.find(queue_id_of(topic) or 0)
    if not isinstance(group, Group):
        return ()
    topic_id = timed_topic_id(topic)
    ownership = group.topics.get(topic_id or topic.topic_id)
    if ownership is None:
        return ()
    if topic_id is None:
        return [max(0, stored - 1) for stored in ownership.offsets]
    return ownership.timers.heads[:] if ownership.timers is not None else ()


def visible_lag(group: Group, topic: Topic) -> list[int]:
    """Return a group's lag by partition. Hidden jobs are no lag: they count as delayed until they move."""
    return group.lag(topic) if queue_id_of(topic) is None else []


def lag_work_us(group: Group) -> float:
    """Estimate how long it takes to compute all lags of a group."""
    return 5 * len(group.topics) + 0.1 * group.partition_count


def partitions_without_lag(group: Group, topic: Topic) -> int:
    """Count the partitions whose lag is unknown: they have records, but a Kafka group has no offset there."""
    if not group.is_kafka:
        return 0
    pairs = zip(topic.partitions, group.topics[topic.topic_id].offsets, strict=True)
    return sum(not stored and each.start_offset < each.next_offset for each, stored in pairs)


def has_topics(group: Group, topics: Topics) -> bool:
    """Return whether a consumer has told the cluster what the group reads. Until then its lag is unknown."""
    return any(queue_id_of(topic) is None for topic in filter(None, map(topics.with_id, group.topics)))


def is_user_topic(topic: Topic | None) -> bool:
    """Return True if the topic exists and a client created it."""
    return topic is not None and not is_audit_topic(topic) and queue_id_of(topic) is None


def allows_merging(topic_name: str) -> bool:
    """Return whether a topic's small batches may be merged. Delayed jobs are scheduled by their own batch."""
    return not topic_name.startswith(PREFIX)
