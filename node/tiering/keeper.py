"""Keeps the cluster's manifest in the bucket current, and watches for those of other clusters.

A manifest belongs to this cluster's history if the log has its entry, with the same chain. If that entry was
deleted, its epoch decides. Any other manifest is *foreign*: that of a copy, or of the future that a rollback
discarded. A new foreign manifest is a sign of a running cluster. The leader answers it with a manifest of its
own, so the signs continue while both run.
"""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from quorumlog.node.base import threads
from quorumlog.node.base.signal import Signal
from quorumlog.node.config.node_config import Config
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import PROPOSAL_S
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.tiering.bucket_check import check_bucket
from quorumlog.node.tiering.content import content_of
from quorumlog.node.tiering.ledger import Ledger
from quorumlog.node.tiering.ownership import Ownership
from quorumlog.proto import entry_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.entry_pb2 import BucketManifest
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import Corrupt, OutOfLog, StorageError, StoreUnavailable
from quorumlog.storage.format.remote_file import ObjectName, prefix_of
from quorumlog.storage.tiering import manifest

logger = logging.getLogger(__name__)

CHECK_S: Final = 10.0  # well below sweeper.DELAY_S, within which another cluster must be able to answer
ANCESTORS_MAX: Final = 100  # starts from disk that a late manifest can outlast: 30 bytes each


class ManifestKeeper:
    """One leader's view of the cluster's folder. `ownership` is None until it has read the manifests."""

    def __init__(self, raft_group: RaftGroup, config: Config) -> None:
        self.ownership: Ownership | None = None
        self.ledger = Ledger(BucketManifest())
        # Immutable, because they may change only under the lock: see `erase`.
        self.earlier = frozenset[str]()  # manifests of this history, from before a start from disk
        self.foreign = frozenset[str]()  # manifests of other histories, and claims of 0.3.0
        self.problem = ""  # why the last attempt failed
        self._raft_group = raft_group
        self._consensus = raft_group.consensus
        self._machine = machine = raft_group.machine
        self._bucket = raft_group.reader.store.bucket
        self._config = config
        self._folder, self._term = machine.object_folder, self._consensus.term
        self._first_state = machine.applied_index, dict(machine.archives.topics)
        self._turn = asyncio.Lock()
        self._woken, self._synced = Signal(), Signal()
        self._look_at_s = -math.inf
        self._name, self._serial = "", 0  # of the current manifest
        self._index = self._wanted_index = 0
        self._content = BucketManifest()  # the newest, published or not
        self._published: BucketManifest | None = None  # the content of the current manifest
        self._ancestors: list[entry_pb2.EndedEpoch] = []
        self._superseded: set[str] = set()  # manifests of this epoch, deleted after the next write
        self._polled: object = None

    @property
    def limits(self) -> RetentionLimits:
        """The limits of the log that are in effect, among them the grace period."""
        return self._config.log.retention.agreed(self._machine.log_limits)

    @property
    def is_starting(self) -> bool:
        """Whether this leader's first manifest is not written yet, and the store has not failed."""
        return not (self._name or self.problem)

    async def run(self) -> None:
        """Repeat until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            seen = self._woken.count
            with suppress(StorageError, RaftError):  # `problem` has it
                await self.sync(looks=loop.time() >= self._look_at_s)
            await self._woken.wait(seen, max(0, self._look_at_s - loop.time()))

    def poll(self) -> None:
        """Record what was released. A change of files or processes does not wait for the next check."""
        if self.ownership is not None:
            self._follow()
            polled = self._machine.archives.changed_at, len(self.ledger.released), self._runs()
            if polled != self._polled and not self.problem:
                self._polled = polled
                self._woken.fire()

    def may_have_objects(self, topic: Topic) -> bool:
        """Return whether any manifest in the folder may list an object of a topic."""
        if self.ownership is None or self.foreign or self._machine.tiering.uses_bucket(topic):
            return True
        self._follow()
        return self.ledger.has_topic(topic.topic_id)

    async def flush(self, index: int, timeout_s: float) -> bool:
        """Return whether the manifest reaches an applied entry. It waits for that, unless the store fails."""
        deadline = Deadline.after(timeout_s)
        while self._index < index and not (self.problem or deadline.is_over):
            self._wanted_index = max(self._wanted_index, index)
            self._woken.fire()
            await self._synced.wait(self._synced.count, deadline.left_s + 0.001)
        return self._index >= index and not self.problem

    async def sync(self, *, looks: bool = True, adopts: bool = False, is_trusted: bool = False) -> Ownership:
        """Read the folder, and write a manifest if one is due. Raises StorageError, raft.errors."""
        async with self._turn:
            try:
                if looks or self.ownership is None or self.problem:
                    self._look_at_s = asyncio.get_running_loop().time() + CHECK_S
                    await self._look(is_trusted=is_trusted)
                ownership = await self._update(adopts=adopts)
            except StorageError as error:
                self.problem = str(error)
                raise
            finally:
                self._synced.fire()
            self.problem = ""
            return ownership

    async def abandon(self) -> None:
        """Exclude the released objects from restores: later redactions will miss them. Raises as `sync`."""
        await self.sync()
        async with self._turn:
            self._content = BucketManifest()
        await self.sync(looks=False)

    async def erase(self, name: str) -> None:
        """Erase an earlier manifest or a claim. Raises StorageError."""
        async with self._turn:  # a listing in flight would report it as another cluster's
            await threads.in_own_thread(partial(self._bucket.erase, name))
            self.earlier, self.foreign = self.earlier - {name}, self.foreign - {name}

    # Reading

    async def _look(self, *, is_trusted: bool) -> None:
        names = await check_bucket(self._raft_group, is_trusted=is_trusted)
        if (marker := manifest.marker_of(self._folder)) not in names:
            await threads.in_own_thread(partial(manifest.write_marker, self._bucket, self._folder))
        if self._name not in names:
            self._published = None
        self.earlier, self.foreign = self.earlier & names, self.foreign & names
        new = sorted(names - {marker, self._name} - self.earlier - self.foreign - self._superseded)
        found = await threads.in_own_thread(partial(self._read, new)) if new else {}
        if self.ownership is None:
            if len(found) < len(new):
                raise StoreUnavailable(f"{self._bucket.url}: a manifest was replaced while it was read")
            found = await self._take_over(found)
        else:  # only a running cluster replaces a manifest between the listing and the read
            found = dict.fromkeys(new, BucketManifest()) | found
        for name, each in found.items():
            await self._classify(name, each)

    def _read(self, names: Iterable[str]) -> dict[str, BucketManifest]:
        """Download manifests. A claim, or a corrupt manifest, counts as an empty one."""
        found = {}
        for name in names:
            content: BucketManifest | None = BucketManifest()
            with suppress(Corrupt):
                if manifest.index_of(name):
                    content = manifest.read_manifest(self._bucket, name)
            if content is not None:
                found[name] = content
        return found

    async def _take_over(self, found: Mapping[str, BucketManifest]) -> dict[str, BucketManifest]:
        """Continue the epoch, or begin one. Return the manifests that nobody in it has seen yet."""
        history = {name: await self._is_in_history(each) for name, each in found.items()}
        runs = set(self._runs())
        kin = {x for x, each in found.items() if history[x] is not False and runs & set(each.ownership.runs)}
        own = kin or {name for name in found if history[name]}
        base = max((found[name] for name in own), key=manifest.order_of, default=BucketManifest())
        earlier, foreign = found.keys() & base.earlier, found.keys() & base.foreign
        late = {x for x, each in found.items() if history[x] is not False and manifest.precedes(each, base)}
        earlier |= late - own
        unseen = found.keys() - own - earlier - foreign
        ancestors = list(base.ancestors)
        first_index, first_lists = self._first_state
        if kin:
            ownership, self._superseded = Ownership.of(base.ownership), kin
        else:
            before = Ownership.of(base.ownership) if own and not unseen else None
            ownership = Ownership.after_start(secrets.token_bytes(16), first_index + 1, self._now_ms, before)
            if not (ownership.is_disputed or await threads.in_own_thread(self._has_objects)):
                ownership = ownership.adopted()
            ancestors += _ended([found[name] for name in own - foreign], ancestors, ownership.first_index)
            earlier, foreign, unseen = earlier | own, foreign | unseen, set()
        claims = {name for name in unseen if not manifest.index_of(name)}  # of an earlier leader with 0.3.0
        self.ownership = ownership
        self.earlier, self.foreign = frozenset(earlier - foreign), frozenset(foreign | claims)
        self.ledger, self._serial = Ledger(base), base.serial
        if self._bucket.where(prefix_of(self._folder)) not in self._machine.tiering.former:  # see `abandon`
            self._content = base
        self._ancestors = ancestors[-ANCESTORS_MAX:]
        if base.state.raft_index <= first_index:
            self.ledger.follow(first_lists, range(2**64), self._machine.time_ms)
        return {name: found[name] for name in sorted(unseen - claims)}

    async def _classify(self, name: str, found: BucketManifest) -> None:
        """Decide whether a new manifest is a late or repeated write, or a sign of another cluster."""
        assert self.ownership is not None
        is_in_history = await self._is_in_history(found)
        if found.term <= self._term and is_in_history is not False:
            if self.ownership.continues(Ownership.of(found.ownership)):
                self._superseded.add(name)
                return
            is_quiet = is_in_history and not found.ownership.is_disputed
            if found.term < self._term and (is_quiet or manifest.is_ancestor(found, self._ancestors)):
                self.earlier |= {name}
                return
        await self._confirm_leadership()  # a deposed leader would take its successor for another cluster
        self.ownership = self.ownership.disputed(self._now_ms)
        self.foreign |= {name}

    async def _is_in_history(self, found: BucketManifest) -> bool | None:
        """Return whether the log has the entry that a manifest describes; None if that entry was deleted."""
        if not 0 < found.state.raft_index <= self._machine.applied_index:
            return False
        try:
            return await self._chain_at(found.state.raft_index) == found.chain
        except (OutOfLog, Corrupt):
            return None

    async def _chain_at(self, index: int) -> int:
        read = partial(self._raft_group.log.read, index)
        return (await asyncio.get_running_loop().run_in_executor(self._raft_group.executor, read)).chain

    def _has_objects(self) -> bool:
        pages = self._bucket.objects(prefix_of(self._folder))
        return any(ObjectName.parse(each.name) for page in pages for each in page)

    # Writing

    async def _update(self, *, adopts: bool) -> Ownership:
        assert self.ownership is not None
        now_ms, grace_ms = self._consensus.retention_time_ms, int(self.limits.grace_period_s * 1000)
        before = self.ownership
        ownership = (before.adopted() if adopts else before.at(now_ms, grace_ms))._replace(runs=self._runs())
        if ownership.is_owner and not before.is_owner:
            logger.info("adopted the objects in %s", self._bucket.where(prefix_of(self._folder)))
        self.ownership = ownership
        await self._publish(ownership)
        with suppress(StorageError):  # uploads do not depend on the right to delete
            for name in sorted(self._superseded):
                await threads.in_own_thread(partial(self._bucket.erase, name))
                self._superseded.discard(name)
        return ownership

    async def _publish(self, ownership: Ownership) -> None:
        """Write a manifest if its content has changed, or if `flush` needs one of a later entry."""
        index = self._machine.applied_index
        time_ms = self._machine.time_ms
        self._content = content = await self._derive(ownership)
        if content == self._published and self._index >= self._wanted_index:
            return
        self._serial += 1
        stamped = BucketManifest(
            state=entry_pb2.StateSnapshot(raft_index=index, time_ms=time_ms),
            chain=await self._chain_at(index),
            term=self._term,
            serial=self._serial,
            written_ms=self._now_ms,
        )
        stamped.MergeFrom(content)
        await self._confirm_leadership()
        name = manifest.new_name(self._folder, index)
        await threads.in_own_thread(lambda: self._bucket.write(name, manifest.encode_manifest(stamped)))
        self._superseded.update(filter(None, [self._name]))
        self._name = name
        self._index = index
        self._published = content

    async def _derive(self, ownership: Ownership) -> BucketManifest:
        """Return the content for the state at this call."""
        self._follow()
        head = BucketManifest(
            cluster=self._config.cluster,
            ownership=entry_pb2.Ownership(**ownership._asdict()),
            earlier=sorted(self.earlier),
            foreign=sorted(self.foreign),
            ancestors=self._ancestors,
        )
        capture = self._machine.capture_for_bucket()
        tiered = {each.topic_id for each in self._machine.tiering.topics()}
        releases = self.ledger.save()
        previous = self._content

        def derive() -> BucketManifest:
            head.releases.CopyFrom(releases())
            return content_of(head, entry_pb2.StateSnapshot.FromString(capture.to_bytes()), tiered, previous)

        return await threads.in_own_thread(derive)

    def _follow(self) -> None:
        machine = self._machine
        self.ledger.follow(
            machine.archives.topics, {each.topic_id for each in machine.topics}, machine.time_ms
        )

    def _runs(self) -> tuple[str, ...]:
        peers = (each.run_id for each in self._consensus.peers.values())
        return tuple(sorted(filter(None, (self._consensus.config.listeners.get("run"), *peers))))

    @property
    def _now_ms(self) -> int:
        """The time from which a wait is counted. Too late a one is safe, and is corrected."""
        return self._consensus.retention_time_ms or max(self._machine.time_ms, int(time.time() * 1000))

    async def _confirm_leadership(self) -> None:
        await self._consensus.read_index(PROPOSAL_S)
        if not (self._consensus.is_leader and self._consensus.term == self._term):
            raise RaftError("this node is no longer the leader")


def _ended(
    own: Iterable[BucketManifest], known: Iterable[entry_pb2.EndedEpoch], end_index: int
) -> list[entry_pb2.EndedEpoch]:
    """Return the epochs of these manifests that are not known yet, oldest first."""
    newest = {each.ownership.epoch: each for each in sorted(own, key=manifest.order_of)}
    for ancestor in known:
        newest.pop(ancestor.epoch, None)
    return [
        entry_pb2.EndedEpoch(epoch=epoch, term=each.term, serial=each.serial, end_index=end_index)
        for epoch, each in newest.items()
    ]
