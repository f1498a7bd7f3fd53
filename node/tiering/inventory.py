"""Compares the objects in the bucket with the topics' file lists."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence, Set
from functools import partial
from typing import NamedTuple

from quorumlog.node.base import threads
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED, ArchivedTopic
from quorumlog.storage.format.remote_file import ObjectName, RemoteFile, prefix_of


class Lists(NamedTuple):
    """The topics' file lists as of one applied entry.

    An object's name says which version of its topic's list it was uploaded for. Once that list has changed,
    no entry of this log can publish the object. Another history still may.
    """

    applied_index: int
    topic_ids: Set[int]
    archives: Mapping[int, ArchivedTopic]

    @classmethod
    def of(cls, machine: LogMachine) -> Lists:
        """Return the current lists."""
        return cls(machine.applied_index, {x.topic_id for x in machine.topics}, dict(machine.archives.topics))

    def has(self, name: ObjectName) -> bool:
        """Return whether a topic uses an object."""
        return name.stub in self.archives.get(name.topic_id, NOT_ARCHIVED).remote

    def is_obsolete(self, name: ObjectName) -> bool:
        """Return whether neither these lists nor any later ones can have an object."""
        if name.topic_id not in self.topic_ids:
            return name.topic_id <= self.applied_index  # a topic's id is the index of its creation
        return name.replaces < self.archives.get(name.topic_id, NOT_ARCHIVED).raft_index and not self.has(
            name
        )

    def is_ahead(self, name: ObjectName) -> bool:
        """Return whether an object was uploaded for a list that this log has not reached, so by another."""
        if name.topic_id not in self.topic_ids:
            return name.topic_id > self.applied_index
        return name.replaces > self.archives.get(name.topic_id, NOT_ARCHIVED).raft_index


class Inventory(NamedTuple):
    """The size of each object in the cluster's folder, without those that are being uploaded or released."""

    listed: Mapping[ObjectName, int]
    obsolete: Mapping[ObjectName, int]
    ahead: Mapping[ObjectName, int]
    missing: Sequence[tuple[int, int]]  # topic id and stub; also those with a wrong size


class Located(NamedTuple):
    """A remote file, with its retained offsets by partition."""

    topic: Topic
    remote: RemoteFile
    ranges: Sequence[range]

    @property
    def offsets(self) -> str:
        """The offsets, as text."""
        parts = [f"{x.start} to {x.stop - 1} of partition {n}" for n, x in enumerate(self.ranges) if x]
        return (
            f"topic {self.topic.name}, offsets {', '.join(parts[:8]) or 'none'}{', ...' * (len(parts) > 8)}"
        )


async def take_inventory(raft_group: RaftGroup) -> Inventory:
    """List the cluster's folder. Raises StorageError."""
    machine, before = raft_group.machine, Lists.of(raft_group.machine)
    listing = partial(raft_group.reader.store.bucket.listing, prefix_of(machine.object_folder))
    found = await threads.in_own_thread(listing)
    return await threads.in_own_thread(partial(_compare, found, before, Lists.of(machine)))


def _compare(found: Mapping[str, int], before: Lists, after: Lists) -> Inventory:
    sizes = {name: size for text, size in found.items() if (name := ObjectName.parse(text))}
    by_stub = {name.stub: size for name, size in sizes.items()}
    missing = [
        (topic_id, stub)
        for topic_id, archived in before.archives.items()
        for stub, size in zip(archived.files, archived.sizes, strict=True)
        if stub in archived.remote and by_stub.get(stub) != size
    ]
    listed, obsolete, ahead = (
        {name: size for name, size in sizes.items() if test(name)}
        for test in (after.has, after.is_obsolete, after.is_ahead)
    )
    return Inventory(listed, obsolete, ahead, missing)


async def locate(raft_group: RaftGroup, topic_id: int, stub: int) -> Located | None:
    """Find a remote file, or return None if no topic uses it any more. Raises StorageError."""
    archive = raft_group.log.archive

    def lookup() -> Located | None:
        topic = raft_group.machine.topics.with_id(topic_id)
        if topic is None or stub not in archive.topics.get(topic_id, NOT_ARCHIVED).remote:
            return None
        archive.require_all(topic_id)
        files = archive.files_of(topic_id)
        summary, ranges = files.summaries[stub], []
        starts = raft_group.reader.spared(topic).stored_starts()
        for number, end in enumerate(summary.ends):
            extents, _ = files.partition(number)
            slot = bisect_left(extents.ends, end)
            is_own = slot < len(extents.ends) and extents.files[slot] == stub
            first = (extents.ends[slot - 1] if slot else 0) if is_own else end
            ranges.append(range(max(first, starts[number]), end))
        assert summary.remote is not None
        return Located(topic, summary.remote, ranges)

    return await raft_group.reader.look_up(lookup)
