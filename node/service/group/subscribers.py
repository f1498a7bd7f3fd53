"""Resolves which members of a group subscribe to which topics."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.topics import Topic, Topics
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import PREFIX


class Subscribers:
    """Resolves subscriptions to topics. Pattern matches are cached until the set of topics changes."""

    def __init__(self, topics: Topics) -> None:
        self._topics = topics
        self._matching: dict[str, list[int]] = {}  # glob -> ids of the topics that it matches
        self._subscriptions: dict[int, set[str]] = {}  # group id -> its members' topic names and globs
        self._by_name: dict[str, set[int]] = {}  # ids of the groups that subscribe to a name
        self._by_glob: dict[str, set[int]] = {}

    def topics_changed(self) -> None:
        """Note that topics were created or deleted."""
        self._matching.clear()

    def follow(self, group_id: int, group: Group | None) -> None:
        """Record the current subscriptions of a group's members. None means that the group was deleted."""
        before, now = self._subscriptions.pop(group_id, set()), set[str]()
        if group is not None and group.members:
            now = set[str]().union(*{each.topics + each.globs for each in group.members.values()})
            self._subscriptions[group_id] = now
        for text in before ^ now:
            index = self._by_glob if "*" in text else self._by_name
            index.setdefault(text, set()).symmetric_difference_update([group_id])
            if not index[text]:
                del index[text]

    def subscribed_to(self, topics: Iterable[Topic]) -> list[int]:
        """Return the ids of the groups in which a member subscribes to one of these topics, ascending."""
        found = set[int]()
        for topic in topics:
            found.update(self._by_name.get(topic.name, ()))
            found.update(*(ids for glob, ids in self._by_glob.items() if fnmatchcase(topic.name, glob)))
        return sorted(found)

    def of(self, group: Group) -> dict[int, list[int]]:
        """Return the ids of the subscribed members by topic."""
        alike: dict[tuple[tuple[str, ...], tuple[str, ...]], list[int]] = {}  # members by subscription
        for member in group.members.values():
            alike.setdefault(member.subscription, []).append(member.member_id)
        subscribers: dict[int, list[int]] = {}
        for (names, globs), members in alike.items():
            ids = {topic.topic_id for topic in map(self._topics.named, names) if topic is not None}
            matching = set[int]().union(*map(self.matching, globs))
            # A pattern that matched the dead-letter topic would create a loop.
            matching.discard(group.settings.dead_letters)
            for topic_id in sorted(ids | matching):
                subscribers.setdefault(topic_id, []).extend(members)
        for members in subscribers.values() if len(alike) > 1 else ():
            members.sort()
        return subscribers

    def readable(self, group: Group, topic_id: int) -> list[int]:
        """List a topic's partitions, except where the group halted because unread records were deleted."""
        topic = self._topics.with_id(topic_id)
        assert topic is not None, f"cannot assign partitions of topic {topic_id}: it does not exist"
        stopped = group.topics[topic_id].stopped_at if topic_id in group.topics else {}
        return [number for number in range(len(topic.partitions)) if number not in stopped]

    def unread(self, group: Group, topic_ids: Iterable[int]) -> Iterator[tuple[int, int]]:
        """Yield the partitions of these topics in which a group has no offset, as (topic id, number)."""
        for topic_id in topic_ids:
            ownership = group.topics.get(topic_id)
            for partition in self.readable(group, topic_id):
                if ownership is None or ownership.offset(partition) is None:
                    yield topic_id, partition

    def is_waiting(self, group: Group) -> bool:
        """Return whether a member subscribes to a partition that the leader has yet to assign.

        The workers of a queue share each partition, so there it only needs an offset.
        """
        topic_ids = filter(self._topics.with_id, self.of(group))  # topics_changed() may still be due
        if group.kind == entry_pb2.GROUP_QUEUE:
            return any(self.unread(group, topic_ids))
        return any(
            topic_id not in group.topics or not group.topics[topic_id].owners[partition]
            for topic_id in topic_ids
            for partition in self.readable(group, topic_id)
        )

    def matching(self, glob: str) -> list[int]:
        """Return the ids of the topics that a pattern matches."""
        if glob not in self._matching:
            self._matching[glob] = [
                topic.topic_id
                for topic in self._topics
                if fnmatchcase(topic.name, glob) and not topic.name.startswith(PREFIX)
            ]
        return self._matching[glob]
