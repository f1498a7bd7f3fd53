"""Deletes obsolete objects from the bucket of tiered storage, and notices missing ones. The leader runs it.

An object's name says which version of its topic's file list it was uploaded for. Once that list has changed,
no entry can publish the object, so if the list lacks it, it is obsolete for good. That is true of any applied
state, however old, so even a deposed leader deletes nothing that is needed. Another cluster's objects, and
those of the cluster that a backup came from, are in another folder. A copy of the cluster has the same
folder: see claim.py.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Collection, Mapping, Set
from functools import partial
from typing import Final, NamedTuple

from quorumlog.node import threads
from quorumlog.node.cleaner.claim import Claim
from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.raft_group import object_store
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.proto.tasks import NodeDuty, Supervised
from quorumlog.raft.base.supervisor import Kept
from quorumlog.storage.archive.archived_topic import NOT_ARCHIVED, ArchivedTopic
from quorumlog.storage.archive.remote_file import ObjectName, RemoteFile, prefix_of
from quorumlog.storage.bucket import Bucket, ObjectVersion
from quorumlog.storage.errors import StorageError

logger = logging.getLogger(__name__)

GRACE_S: Final = 30.0  # reads in flight, and followers that lag, may still use an object for this long
FULL_SWEEP_S: Final = 3_600.0  # finds the uploads that were never published, and the missing objects
_POLL_S: Final = 0.25
_PAGE_OBJECTS: Final = 1_000  # in one response to a listing


class Lists(NamedTuple):
    """The topics' file lists as of one applied entry."""

    applied_index: int
    topic_ids: Set[int]
    archives: Mapping[int, ArchivedTopic]

    def is_obsolete(self, name: ObjectName) -> bool:
        """Return whether neither these lists nor any later ones can have an object."""
        if name.topic_id not in self.topic_ids:
            return name.topic_id <= self.applied_index  # a topic's id is the index of its creation
        archived = self.archives.get(name.topic_id, NOT_ARCHIVED)
        return name.replaces < archived.raft_index and name.stub not in archived.remote


class Sweeper:
    """Lists the parts of the bucket that may hold obsolete objects, and deletes all versions of those."""

    def __init__(self, raft_group: RaftGroup, stats: CleanerStats) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._store = raft_group.reader.store
        self._supervisor = raft_group.consensus.supervisor
        self._stats = stats
        self._url: str | None = None
        self._is_inherited = True  # an earlier leader used the bucket, and may have left objects to delete
        self._task: Supervised | None = None
        self._claim: tuple[Claim, Kept] | None = None  # with the task that watches it
        self._seen: Mapping[int, ArchivedTopic] = {}
        self._due: dict[str, None] = {}  # prefixes for the next sweep, in order
        self._sweeping: dict[str, None] = {}
        self._full_at_s = -math.inf
        self._erased: dict[int, int] = {}  # by topic id: no object has records redacted up to this index

    def stop(self) -> None:
        """Abandon the sweep. The next leader begins with a full one."""
        if self._task is not None:
            self._task.cancel()
        if self._claim is not None:
            self._claim[1].cancel()
        self._claim = None
        self._task, self._seen, self._due, self._sweeping = None, {}, {}, {}
        self._full_at_s, self._erased = -math.inf, {}
        self._stats.delete_problem, self._stats.is_deleting = "", False

    def is_erased(self, topic_id: int, index: int) -> bool:
        """Return whether no object is left with the records that a topic redacted up to a Raft index."""
        machine = self._machine
        has_none = topic_id not in machine.archives.topics and machine.topics.with_id(topic_id) is not None
        return not self._is_on or has_none or self._erased.get(topic_id, 0) >= index

    @property
    def is_erasing(self) -> bool:
        """Whether a redaction waits for a sweep. That can take twice GRACE_S, and nothing is blocked."""
        return bool(self._rewritten())

    @property
    def is_store_down(self) -> bool:
        """Whether the last of the leader's regular requests to the store failed."""
        return self._claim is not None and self._claim[0].is_store_down

    def poll(self) -> None:
        """Note which objects have become obsolete, and start a sweep if one is due. Call it on the leader."""
        machine = self._machine
        if self._url != machine.tiering.bucket:
            self.stop()
            self._url, self._is_inherited = machine.tiering.bucket, self._url is None
        if not self._is_on:
            return
        if self._claim is None:
            claim = Claim(self._raft_group)
            self._claim = claim, self._supervisor.keep(NodeDuty.BUCKET_CLAIM, claim.watch)
        archives, folder = dict(machine.archives.topics), machine.object_folder
        for topic_id, old in self._seen.items():
            if (new := archives.get(topic_id)) is None:
                self._due[prefix_of(folder, topic_id)] = None
            elif new is not old:
                released: Collection[int | None] = old.remote - new.remote
                if len(released) > 1 + len(old.remote) // _PAGE_OBJECTS:  # listing the topic is cheaper
                    released = [None]
                self._due |= {prefix_of(folder, topic_id, stub): None for stub in released}
        self._seen = archives
        if self._task is None or self._task.task.done():
            self._start(archives, self._claim[0])
        routine = set() if self._is_inherited else {prefix_of(folder)}
        self._stats.is_deleting = bool(self._due or self._sweeping.keys() - routine)

    def _start(self, archives: Mapping[int, ArchivedTopic], claim: Claim) -> None:
        machine, loop, folder = self._machine, asyncio.get_running_loop(), self._machine.object_folder
        self._erased = {
            each: index for each, index in self._erased.items() if each in machine.redactions.topics
        }
        rewritten = self._rewritten()
        erasing = {prefix_of(folder, topic_id): (topic_id, index) for topic_id, index in rewritten.items()}
        self._sweeping, self._due = self._due | self._sweeping | dict.fromkeys(erasing), {}
        if loop.time() >= self._full_at_s or claim.is_disputed:
            self._sweeping[prefix_of(folder)], self._full_at_s = None, loop.time() + FULL_SWEEP_S
        if self._sweeping:
            lists = Lists(machine.applied_index, {each.topic_id for each in machine.topics}, archives)
            self._task = self._supervisor.once(NodeDuty.BUCKET_SWEEP, self._sweep(lists, erasing, claim))

    @property
    def _is_on(self) -> bool:
        return bool(self._machine.tiering.bucket and self._machine.birth_id and self._raft_group.may_tier)

    def _rewritten(self) -> dict[int, int]:
        """Return how far each topic's files are redacted, if that is further than at the last sweep."""
        archives = self._machine.archives.topics
        return {
            topic_id: index
            for topic_id, hidden in self._machine.redactions.topics.items()
            for index in [archives[topic_id].redacted_through if topic_id in archives else hidden.raft_index]
            if index >= hidden.oldest.raft_index and not self.is_erased(topic_id, index)
        }

    async def _sweep(self, lists: Lists, erasing: Mapping[str, tuple[int, int]], claim: Claim) -> None:
        await asyncio.sleep(GRACE_S)
        # Under a weak sync policy, a power failure could otherwise bring an older list back.
        while not self._raft_group.consensus.files.is_archive_safe():  # noqa: ASYNC110 - no event reports it
            await asyncio.sleep(_POLL_S)
        for prefix in list(self._sweeping):
            try:
                await claim.require(GRACE_S)
                present = await self._delete_obsolete(self._store.bucket, prefix, lists)
                if prefix == prefix_of(self._machine.object_folder):
                    await self._report_missing(lists, present)
            except StorageError as error:
                self._sweeping[prefix] = self._sweeping.pop(prefix)  # last, so that it blocks no other
                self._stats.delete_problem = f"cannot delete obsolete objects: {error}"
                return
            del self._sweeping[prefix]
            if prefix in erasing:
                self._erased.update([erasing[prefix]])
        self._stats.delete_problem = ""

    async def _delete_obsolete(self, bucket: Bucket, prefix: str, lists: Lists) -> dict[int, int]:
        """Delete the obsolete objects under a prefix. Return the size of each other one, by stub."""
        obsolete: list[ObjectVersion] = []
        present: dict[int, int] = {}
        pages = bucket.versions(prefix)
        while (page := await threads.in_own_thread(lambda: next(pages, None))) is not None:
            for version in page:
                if (name := ObjectName.parse(version.name)) is None:
                    continue
                if lists.is_obsolete(name):
                    obsolete.append(version)
                elif version.is_current:
                    present[name.stub] = version.size
        for version in obsolete:  # only now: the next page's marker may name one of them
            await threads.in_own_thread(partial(bucket.delete, version.name, version.version_id))
        if obsolete:
            logger.info("deleted %d obsolete object version(s) under %s", len(obsolete), bucket.where(prefix))
        return present

    async def _report_missing(self, lists: Lists, present: Mapping[int, int]) -> None:
        """Download a piece of each object that the listing lacks. If that fails, it raises the alarm."""
        for topic_id, archived in lists.archives.items():
            for stub, size in zip(archived.files, archived.sizes, strict=True) if archived.remote else ():
                if stub not in archived.remote or present.get(stub) == size:
                    continue
                if len(self._store.damaged) >= object_store.DAMAGED_MAX:
                    return
                if remote := await self._raft_group.reader.look_up(partial(self._remote, topic_id, stub)):
                    await self._store.check(remote, remote.index_piece)

    def _remote(self, topic_id: int, stub: int) -> RemoteFile | None:
        archive = self._raft_group.log.archive
        summary = archive.files_of(topic_id).summaries.get(stub) if topic_id in archive.topics else None
        return summary.remote if summary else None
