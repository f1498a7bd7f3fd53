"""Deletes the objects that hold records. Nothing else does.

To *delete* an object leaves its versions to the bucket. That happens to released objects, after the grace
period. To *erase* one removes all its versions at once: for a redaction, a key retirement or a purge.
"""

from __future__ import annotations

import asyncio
import logging
import math
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Final

from quorumlog.node.base import threads
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.tiering import keeper
from quorumlog.node.tiering.inventory import Lists
from quorumlog.node.tiering.keeper import ManifestKeeper
from quorumlog.node.tiering.ledger import Cause
from quorumlog.node.tiering.ownership import Ownership
from quorumlog.storage.errors import Corrupt, StorageError
from quorumlog.storage.format.remote_file import ObjectName, prefix_of, refills_of
from quorumlog.storage.tiering.bucket import ObjectVersion
from quorumlog.storage.tiering.coverage import Reach
from quorumlog.storage.tiering.download import open_object
from quorumlog.storage.tiering.manifest import index_of

logger = logging.getLogger("quorumlog.node.cleaner.sweeper")  # stable in log output

# Between the decision and a deletion. Reads in flight and lagging followers may still use an object, and a
# cluster that runs beside this one must have the time to show itself.
DELAY_S: Final = 30.0
ADVICE: Final = "if no copy of this cluster needs the objects, run `quorumlog tiering adopt`"
_WAITS: Final = f"waits until this cluster has adopted its objects; {ADVICE}"
_POLL_S: Final = 0.25
_PAGE_OBJECTS: Final = 1_000  # in one response to a listing


class NotAdopted(StorageError):
    """An erasure waits until the cluster has adopted its objects."""


class Sweeper:
    """Runs one sweep at a time."""

    def __init__(self, raft_group: RaftGroup, manifests: ManifestKeeper) -> None:
        self._failure = self._waiting = ""  # why the last sweep failed; which erasure waits for an adoption
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._bucket = raft_group.reader.store.bucket
        self._folder = raft_group.machine.object_folder
        self._keeper = manifests
        self._turn = asyncio.Lock()
        self._erased: dict[int, int] = {}  # by topic id: no object has records redacted up to this index
        self._reaches: dict[ObjectName, Reach | None] = {}  # of unlisted objects; None: unreadable
        self._due_at_s = -math.inf
        self._before: Ownership | None = None  # as of the start of the running sweep

    @property
    def problem(self) -> str:
        """Why objects that are due cannot be deleted, or an empty string."""
        is_owner = self._keeper.ownership is not None and self._keeper.ownership.is_owner
        return self._failure or ("" if is_owner else self._waiting)

    def is_erased(self, topic_id: int, index: int) -> bool:
        """Return whether no object is left with the records that a topic redacted up to a Raft index."""
        machine = self._machine
        has_none = topic_id not in machine.archives.topics and machine.topics.with_id(topic_id) is not None
        return has_none or self._erased.get(topic_id, 0) >= index

    def erasures(self) -> dict[int, int]:
        """Return how far each topic's files are redacted, if that is further than at the last sweep."""
        archives = self._machine.archives.topics
        return {
            topic_id: index
            for topic_id, hidden in self._machine.redactions.topics.items()
            for index in [archives[topic_id].redacted_through if topic_id in archives else hidden.raft_index]
            if index >= hidden.oldest.raft_index and not self.is_erased(topic_id, index)
        }

    @property
    def is_due(self) -> bool:
        """Whether `sweep` may have work."""
        is_time = asyncio.get_running_loop().time() >= self._due_at_s
        return self._keeper.ownership is not None and (is_time or bool(self.erasures()))

    async def sweep(self) -> None:
        """Erase what redactions and key retirements ask for, and delete what has waited long enough."""
        async with self._turn:
            self._before = self._keeper.ownership
            self._due_at_s = asyncio.get_running_loop().time() + keeper.CHECK_S
            self._erased = {
                x: index for x, index in self._erased.items() if x in self._machine.redactions.topics
            }
            erasures, due = self.erasures(), self._due()
            errors: list[StorageError] = []
            if erasures or due or self._expired_manifests():
                try:
                    errors = await self._carry_out(await self._wait(), erasures, due)
                except StorageError as error:
                    errors = [error]
            self._waiting = next((str(x) for x in errors if isinstance(x, NotAdopted)), "")
            failures = (x for x in errors if not isinstance(x, NotAdopted))
            self._failure = next((f"cannot delete obsolete objects: {x}" for x in failures), "")

    async def _carry_out(
        self, lists: Lists, erasures: Mapping[int, int], due: Mapping[int, Mapping[int, int]]
    ) -> list[StorageError]:
        steps: list[Callable[[], Awaitable[None]]] = [self._delete_manifests]
        steps += [partial(self._erase_redacted, lists, *each) for each in erasures.items()]
        steps += [partial(self._delete, lists, *each) for each in due.items()]
        errors = []
        for step in steps:  # one that fails blocks no other
            try:
                await step()
            except StorageError as error:
                errors.append(error)
        return errors

    async def purge(self) -> None:
        """Erase everything in the folder that this cluster does not use. Raises NotAdopted, StorageError."""
        ownership = self._keeper.ownership
        if ownership is None or not ownership.is_owner:  # without waiting for a sweep
            raise NotAdopted(f"a purge {_WAITS}")
        async with self._turn:
            self._before, foreign = self._keeper.ownership, set(self._keeper.foreign)
            lists = await self._wait()
            found = await self._versions(prefix_of(self._folder))
            unused = self._unlisted(found, lists)
            others = (foreign | self._keeper.earlier) & found.keys()
            refills = [name for name in found if "/refill-" in name]
            await self._erase({x: found[x] for x in (*map(str, unused), *refills, *others)}, "a purge")
            released = self._keeper.ledger.released
            self._keeper.ledger.forget(
                [x for x, each in released.items() if lists.is_obsolete(ObjectName(b"", each.topic_id, x, 0))]
            )

    async def _wait(self) -> Lists:
        """Return the lists of DELAY_S ago, once they are durable and the manifest is current."""
        lists = Lists.of(self._machine)
        await asyncio.sleep(DELAY_S)
        # Under a weak sync policy, a power failure could otherwise bring an older list back.
        while not self._raft_group.consensus.files.is_archive_safe():  # noqa: ASYNC110 - no event reports it
            await asyncio.sleep(_POLL_S)
        await self._keeper.sync()
        return lists

    # Permission

    def _may_delete(self, created_index: int, released_ms: int | None) -> bool:
        """Return whether the cluster could delete an object when this sweep began, and still can."""
        now_ms = self._raft_group.consensus.retention_time_ms
        until_ms = now_ms - int(self._keeper.limits.grace_period_s * 1000)
        standings = self._before, self._keeper.ownership
        return all(each and each.may_delete(created_index, released_ms, until_ms) for each in standings)

    def _require_ownership(self, what: str, name: ObjectName | None) -> None:
        release = self._keeper.ledger.released.get(name.stub) if name else None
        created_index = max(name.replaces, name.topic_id) if name else 0
        if not self._may_delete(created_index, release.time_ms if release else None):
            raise NotAdopted(f"{what} {_WAITS}")

    # Deleting

    def _due(self) -> dict[int, dict[int, int]]:
        """Return the release times of the objects to delete, by topic id and stub."""
        limits, now_ms = self._keeper.limits, self._raft_group.consensus.retention_time_ms
        waits_ms = int(limits.grace_period_s * 1000), int(limits.reclaim_within_s * 1000)
        due: dict[int, dict[int, int]] = {}
        for stub, each in self._keeper.ledger.due(now_ms, *waits_ms) if now_ms else ():
            if self._may_delete(each.topic_id, each.time_ms):
                due.setdefault(each.topic_id, {})[stub] = each.time_ms
        return due

    async def _delete(self, lists: Lists, topic_id: int, due: Mapping[int, int]) -> None:
        kept = len(lists.archives[topic_id].remote) if topic_id in lists.archives else 0
        stubs: Collection[int | None] = [None] if len(due) > 1 + kept // _PAGE_OBJECTS else due
        count = 0
        for stub in stubs:
            listing = partial(self._bucket.listing, prefix_of(self._folder, topic_id, stub))
            for name in filter(None, map(ObjectName.parse, await threads.in_own_thread(listing))):
                if name.stub in due and lists.is_obsolete(name):
                    if self._keeper.problem or not self._may_delete(topic_id, due[name.stub]):
                        return
                    await threads.in_own_thread(partial(self._bucket.delete, str(name)))
                    count += 1
        self._keeper.ledger.forget(due)
        logger.info("deleted %d obsolete object(s) under %s", count, self._where(topic_id))

    def _expired_manifests(self) -> list[str]:
        """Return the manifests from before a start from disk, once no copy can need them."""
        return sorted(self._keeper.earlier) if self._may_delete(0, 0) else []

    async def _delete_manifests(self) -> None:
        for name in self._expired_manifests():
            assert index_of(name), f"{name} must be a manifest"
            await self._keeper.erase(name)

    # Erasing

    async def _erase_redacted(self, lists: Lists, topic_id: int, index: int) -> None:
        machine = self._machine
        # The rewrite that only drops aborted batches is no erasure.
        retires_key = machine.redactions.is_rotating(topic_id) and machine.current_key.key_id is not None
        hidden = machine.redactions.topics.get(topic_id)
        if retires_key or (hidden and any(hidden.offsets.values())):
            deleted = {
                x.topic_id for x in self._keeper.ledger.released.values() if x.cause == Cause.TOPIC_DELETED
            }
            found: dict[str, list[ObjectVersion]] = {}
            for each in {topic_id} | (deleted if retires_key else set()):
                found |= await self._versions(prefix_of(self._folder, each))
            doomed = [name for name in found if name.startswith(refills_of(self._folder, topic_id))]
            for name in self._unlisted(found, lists):
                if retires_key or await self._may_hold_redacted(name, found[str(name)]):
                    doomed.append(str(name))
            what = "a key retirement" if retires_key else "a redaction"
            await self._erase({name: found[name] for name in doomed}, what)
            await self._keeper.sync(looks=False)  # no manifest may list the objects without the redaction
        self._erased[topic_id] = index

    async def _may_hold_redacted(self, name: ObjectName, versions: Collection[ObjectVersion]) -> bool:
        topic = self._machine.topics.with_id(name.topic_id)
        hidden = self._machine.redactions.topics.get(name.topic_id)
        current = next((each for each in versions if each.is_current), None)
        # A deleted object has had its grace period. A compaction may have left older values of the key here.
        if topic is None or hidden is None or current is None or topic.compacted_at:
            return True
        offsets = {number: each for number, each in hidden.offsets.items() if each}
        release = self._keeper.ledger.released.get(name.stub)
        if release is not None and release.cause == Cause.TRIMMED:
            return any(each[0] < topic.partitions[number].start_offset for number, each in offsets.items())
        if name not in self._reaches:
            self._reaches[name] = await threads.in_own_thread(partial(self._reach, current))
        if (reach := self._reaches[name]) is None:
            return True
        for number, (first, end) in enumerate(zip(*reach, strict=True)):
            if first < end and number in offsets:
                # Redacting a trimmed record also erases the records before it.
                until = max(end, topic.partitions[number].start_offset)
                if bisect_left(offsets[number], first) < bisect_left(offsets[number], until):
                    return True
        return False

    def _reach(self, version: ObjectVersion) -> Reach | None:
        try:
            return Reach.of(open_object(self._bucket, version.name, version.size))
        except Corrupt:
            return None

    def _unlisted(self, found: Collection[str], lists: Lists) -> list[ObjectName]:
        now, names = Lists.of(self._machine), filter(None, map(ObjectName.parse, found))
        return [name for name in names if lists.is_obsolete(name) or now.is_ahead(name)]

    async def _versions(self, prefix: str) -> dict[str, list[ObjectVersion]]:
        found: dict[str, list[ObjectVersion]] = {}
        pages = self._bucket.versions(prefix)
        while (page := await threads.in_own_thread(lambda: next(pages, None))) is not None:
            for version in page:
                found.setdefault(version.name, []).append(version)
        return found

    async def _erase(self, doomed: Mapping[str, Collection[ObjectVersion]], what: str) -> None:
        for text, versions in doomed.items():
            name = ObjectName.parse(text)
            self._require_ownership(what, name)
            now = Lists.of(self._machine)
            if name is not None and not (now.is_obsolete(name) or now.is_ahead(name)):
                continue  # this log has caught up with another history, and uploads the same object
            # The current version last: a retry must find the object as it was.
            for version in sorted(versions, key=lambda each: each.is_current):
                await threads.in_own_thread(partial(self._bucket.delete, text, version.version_id))
            if name is not None:
                self._reaches.pop(name, None)
                self._keeper.ledger.forget([name.stub])
        if doomed:
            logger.info("erased %d object(s) under %s for %s", len(doomed), self._where(), what)

    def _where(self, topic_id: int | None = None) -> str:
        return self._bucket.where(prefix_of(self._folder, topic_id))
