"""Snapshot: a copy of the disk, and what tiered storage owes to it."""

from __future__ import annotations

from quorumlog.node.tiering.inventory import locate
from quorumlog.storage.format.remote_file import ObjectName
from quorumlog.storage.tiering.coverage import uncovered
from tests.explore.model.kafka import raft_group_of
from tests.explore.model.oracle import DAY_MS

GRACE_MS = 7 * DAY_MS


def listed_objects(log):
    """The names of the objects that a log's topics use."""
    archive = raft_group_of(log).log.archive
    stubs = ((topic_id, stub) for topic_id, each in archive.topics.items() for stub in each.remote)
    return {str(archive.files_of(topic_id).summaries[stub].remote.name) for topic_id, stub in stubs}


async def remote_offsets(log):
    """The ranges of a log's remote offsets, by topic id and partition."""
    group, found = raft_group_of(log), {}
    for name in map(ObjectName.parse, listed_objects(log)):
        if located := await locate(group, name.topic_id, name.stub):
            for number, each in enumerate(located.ranges):
                found.setdefault(name.topic_id, {}).setdefault(number, []).append(each)
    return found


class Snapshot:
    def __init__(self, path, oracle, log, store, now_ms, erasures):
        machine = raft_group_of(log).machine
        self.path, self.oracle = path, oracle
        self.listed, self.known = listed_objects(log), set(store.versions.values())
        self.is_erasing = bool(machine.redactions.topics)
        self._names = {each.topic_id: each.name for each in machine.topics}
        self._taken_ms, self._erasures = now_ms, erasures

    def check_objects(self, store, oracle, now_ms, erasures):
        """Each missing object needs a reason. Return whether none is missing."""
        missing = self.listed - store.current.keys()
        for name in missing if erasures == self._erasures and not self.is_erasing else ():
            is_deleted = self._topic(name, oracle) is None
            wait_ms = min(GRACE_MS, oracle.settings.now["log.reclaim_within"]) if is_deleted else GRACE_MS
            assert now_ms >= self._taken_ms + wait_ms or oracle.rewinds, f"{name} was deleted early"
        return not missing

    async def check_successors(self, log, future):
        """A missing object stays lost only if the later history lacks some of its offsets in the bucket."""
        for lost in (await log.describe_tiering()).lost:
            ranges = future.get(ObjectName.parse(lost.name).topic_id, {})
            lacking = [uncovered(range(x.first, x.end), ranges.get(x.partition, ())) for x in lost.ranges]
            assert any(lacking) or not lacking, f"{lost.name} was not refilled from its successors"

    def _topic(self, name, oracle):
        """The topic of an object in a later oracle; None if it was deleted."""
        own = self.oracle.topics[self._names[ObjectName.parse(name).topic_id]]
        return next((each for each in oracle.topics.values() if each.number == own.number), None)
