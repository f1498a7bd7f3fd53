"""Running totals over all groups, so that checking a limit does not visit every group."""

from __future__ import annotations

from collections.abc import Iterable, KeysView, Mapping
from typing import NamedTuple

from quorumlog.node.machine.group.group import Group
from quorumlog.proto import entry_pb2


class Usage(NamedTuple):
    """The share of the bounded tables that one group uses, or all groups together."""

    queues: int = 0
    partitions: int = 0
    members: int = 0
    member_bytes: int = 0
    metadata: int = 0
    settled: int = 0
    settings_bytes: int = 0

    @classmethod
    def of(cls, group: Group) -> Usage:
        """Count one group."""
        partitions = metadata = settled = 0
        for each in group.topics.values():
            partitions += len(each)
            metadata += sum(map(len, each.metadata.values()))
            settled += sum(map(len, each.settled.values()))
        is_queue = group.kind == entry_pb2.GROUP_QUEUE
        members = [member.size for member in group.members.values()]
        settings = group.settings.ByteSize()
        return cls(is_queue, partitions, len(members), sum(members), metadata, settled, settings)


class Totals:
    """Running totals over all groups, so that checking a limit does not visit every group.

    Changed groups are recounted on demand, which keeps counting out of offset commits.
    """

    def __init__(self, groups: Iterable[Group] = ()) -> None:
        # By field of Usage, then by group id. Dictionaries of integers cost the garbage collector nothing.
        self._counted: dict[str, dict[int, int]] = {name: {} for name in Usage._fields}
        self._total = dict.fromkeys(Usage._fields, 0)
        self.stale: dict[int, Group | None] = {each.group_id: each for each in groups}  # None: deleted
        self.current()

    def current(self) -> Usage:
        """Return the usage of all groups."""
        for group_id in list(self.stale):
            self.recount(group_id)
        return Usage(**self._total)

    def users(self, name: str) -> KeysView[int]:
        """Return the ids of the groups that had a share in one field of Usage when last counted."""
        return self._counted[name].keys()

    def adjust(self, name: str, differences: Mapping[int, int]) -> None:
        """Add to one field of Usage, by group id, without recounting those groups."""
        counted = self._counted[name]
        for group_id, difference in differences.items():
            counted[group_id] = counted.get(group_id, 0) + difference
        self._total[name] += sum(differences.values())

    def recount(self, group_id: int) -> None:
        """Update the total for one group, if it has changed."""
        if group_id not in self.stale:
            return
        group = self.stale.pop(group_id)
        usage = Usage() if group is None else Usage.of(group)
        for (name, counted), used in zip(self._counted.items(), usage, strict=True):
            self._total[name] += used - counted.pop(group_id, 0)
            if used:
                counted[group_id] = used
