"""Expiry: deletes groups and producer names that have long been unused."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.producer.producer import Producer
from quorumlog.node.machine.topics import Topics
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import topic_of
from quorumlog.proto.features import Feature

_DAY_MS: Final = 86_400_000
UNUSED_MS: Final = 30 * _DAY_MS
NEVER_READ_MS: Final = _DAY_MS  # the expiry of a group that never had an assignment or an offset
EMPTY_MS: Final = 600_000  # the expiry of a consumer group with neither offsets nor settings
# The expiry of a producer name without a mark; operators delete the others.
UNUSED_NAME_MS: Final = 7 * _DAY_MS


def expired(groups: Iterable[Group], machine: LogMachine, now_ms: int) -> Iterator[entry_pb2.DeleteGroup]:
    """Yield a DeleteGroup operation for each consumer group that has been unused for too long.

    The operation has no effect if the group is used first: by a member, commit, offset reset, setting change
    or delayed job. Groups restored from a backup are exempt until they are used again. `now_ms` must be the
    time that the nodes agree on, so that one node's wrong clock cannot delete a group.
    """
    for group in groups:
        after_ms = _expires_after_ms(group, machine)
        is_old = not group.members and after_ms and 0 < group.emptied_ms <= now_ms - after_ms
        if is_old and not _has_delayed(group, machine.topics):
            yield entry_pb2.DeleteGroup(group_id=group.group_id, emptied_ms=group.emptied_ms)


def unused_names(producers: Iterable[Producer], now_ms: int) -> Iterator[entry_pb2.ForgetProducers]:
    """Yield operations that delete long-unused named producers. A use before they apply cancels them."""
    for producer in producers:
        if producer.name and not producer.mark and producer.used_ms + UNUSED_NAME_MS <= now_ms:
            yield entry_pb2.ForgetProducers(producer_ids=[producer.producer_id], used_ms=producer.used_ms)


def _has_delayed(group: Group, topics: Topics) -> bool:
    """Return whether this queue has delayed jobs that are still waiting."""
    topic = topics.named(topic_of(group.group_id))
    if topic is None:
        return False
    if topic.topic_id in group.topics:
        return sum(group.lag(topic)) > 0
    return any(each.next_offset > each.start_offset for each in topic.partitions)


def _expires_after_ms(group: Group, machine: LogMachine) -> int:
    if group.settings.HasField("expires_after_ms"):
        return group.settings.expires_after_ms
    if (
        machine.has(Feature.CAPACITY)
        and group.is_idle
        and not group.settings.ByteSize()
        and not any(any(each.offsets) for each in group.topics.values())
    ):
        return EMPTY_MS
    unused_ms = machine.log_limits.get(entry_pb2.LOG_GROUP_EXPIRY_MS, UNUSED_MS)
    return unused_ms if group.topics else min(unused_ms, NEVER_READ_MS)
