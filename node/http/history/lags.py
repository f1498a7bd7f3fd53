"""The lags of a group, which may read thousands of topics."""

from __future__ import annotations

from collections.abc import AsyncIterator

from quorumlog.node.http.pace import paced
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic


async def lags_of(machine: LogMachine, group: Group) -> AsyncIterator[tuple[Topic, list[int]]]:
    """Yield each topic of the group with the lag of each partition. The loop goes on meanwhile."""
    async for topic_id in paced(group.topics):
        topic = machine.topics.with_id(topic_id)
        if topic is not None and topic_id in group.topics and machine.groups.named(group.name) is group:
            yield topic, group.lag(topic)
