"""Presents the bucket of tiered storage as a backup: a manifest, and the objects that this lists.

Every object is read once to verify it, and to get the checksum that names an archive file. The restore then
copies it, so the new cluster never needs or deletes the old one's objects.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from typing import Final, NamedTuple

from quorumlog.backup.index import Backup, BackupError, BackupFile, BackupTopic
from quorumlog.backup.manifest_choice import ManifestChoice, former_names
from quorumlog.backup.target import S3Target
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.group import waiting_jobs
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.spared_records import queue_partitions, spared_in, stored_starts_of
from quorumlog.proto import entry_pb2
from quorumlog.proto.entry_pb2 import BucketManifest
from quorumlog.storage.archive.upload import Description
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import new_archive_sum
from quorumlog.storage.format.remote_file import ObjectName, prefix_of
from quorumlog.storage.tiering.coverage import Reach, covered, overlap, uncovered
from quorumlog.storage.tiering.download import open_object
from quorumlog.storage.tiering.manifest import index_of, read_manifest

_LISTINGS_MAX: Final = 10  # a running cluster replaces its manifest every few seconds


class _Object(NamedTuple):
    file: BackupFile
    reach: Reach


class BucketSource(S3Target):
    """A Target that reads the files of `backup()` from the objects of tiered storage."""

    def __init__(self, where: str, report: Callable[[int, str], None], warn: Callable[[str], None]) -> None:
        super().__init__(where)
        self.missing: list[entry_pb2.LostRange] = []  # gaps between the restored records
        self.not_uploaded: list[entry_pb2.LostRange] = []  # after them, as far as the manifest knows
        self.undecided: list[entry_pb2.LostRange] = []  # these lack the records of open transactions
        self._report, self._warn = report, warn
        self._objects: dict[str, str] = {}  # by the name of the backup's file
        self._state: dict[str, bytes] = {}
        self._corrupt: set[str] = set()  # manifests
        self._done = 0

    def pieces(self, name: str) -> Iterator[bytes]:
        """Yield the content of a backup's file, or of an object."""
        return (
            iter([self._state[name]])
            if name in self._state
            else super().pieces(self._objects.get(name, name))
        )

    def manifests(self) -> dict[str, BucketManifest]:
        """Return the manifests of all clusters under the URL, by name."""
        found: dict[str, BucketManifest] = {}
        for folder in self.folders():
            found |= self._manifests_in(folder)
        return found

    def _manifests_in(self, folder: str) -> dict[str, BucketManifest]:
        for _ in range(_LISTINGS_MAX):
            found = {}
            for name in filter(index_of, self.listing(f"{folder}/manifest-")):
                try:
                    found[name] = read_manifest(self, name)
                except Corrupt as error:
                    self._warn(str(error))
                    self._corrupt.add(name)
            if None not in found.values():
                return {name: each for name, each in found.items() if each is not None}
        raise BackupError(f"{self.where(folder)}: the manifests are replaced faster than they can be read")

    def backup(
        self, manifests: Mapping[str, BucketManifest], wanted: str, topic: str = "", own_cluster_id: str = ""
    ) -> Backup:
        """Read the objects of the tiered topics, or of one. See ManifestChoice. Raises BackupError."""
        choice = ManifestChoice(manifests, wanted, topic, own_cluster_id)
        state = choice.state()
        if state.feature_level > NEWEST_LEVEL:
            raise BackupError("this bucket was written by a newer version of quorumlog")
        for name in self._corrupt:
            is_newer = name.startswith(prefix_of(choice.folder)) and (index_of(name) or 0) > state.raft_index
            if is_newer and not wanted:
                problem = f"{self.where(name)} is corrupt, and an older manifest may restore redacted records"
                raise BackupError(f"{problem}: to use it anyway, pass --id {choice.id}")
        if not topic and (names := former_names(choice.manifest)):
            self._warn(f"topics that are deleted or no longer tiered need --topic: {names}")
        erased = _move_starts(state, choice.erased_before())
        stubs = choice.readable_stubs(self._warn)
        topics = tuple(self._topic(choice.folder, state, each, stubs) for each in state.topics)
        state.bucket = self.url.rstrip("/")
        _cut_to_ends(state, choice.redacted())
        self.missing = [*erased, *state.lost]
        self.undecided = list(_undecided(state))
        content, sum_ = state.SerializeToString(deterministic=True), new_archive_sum()
        sum_.update(content)
        file = BackupFile(int.from_bytes(sum_.digest(), "little"), "state", len(content))
        self._state[file.name] = content
        cluster = choice.manifest.cluster
        return Backup(choice.id, cluster, state.birth_id.hex(), state.raft_index, state.time_ms, file, topics)

    def _topic(
        self, folder: bytes, state: entry_pb2.StateSnapshot, topic: entry_pb2.TopicState, stubs: Set[int]
    ) -> BackupTopic:
        """Find a topic's intact objects, declare the gaps between them, and make it end where they do."""
        sizes = self.listing(prefix_of(folder, topic.topic_id))
        names = {name.stub: name for name in map(ObjectName.parse, sizes) if name and name.stub in stubs}
        objects: list[_Object | None] = []
        for stub in next((each.files for each in state.archived if each.topic_id == topic.topic_id), ()):
            name = names.pop(stub, None)
            objects.append(name and self._verified(name, sizes[str(name)], topic.name))
        starts = stored_starts_of(topic, spared_in(state).get(topic.topic_id, {}))
        if None in objects:
            for name in sorted(names.values(), key=lambda each: each.replaces, reverse=True):
                self._substitute(objects, name, sizes[str(name)], topic, starts, state.lost)
        ranges = list(covered((each and each.reach for each in objects), starts))
        for number, partition in enumerate(topic.partitions):
            own = [each[number] for each in ranges if number < len(each)]
            for declared in state.lost:  # a gap is final, even after the last object
                if (declared.topic_id, declared.partition) == (topic.topic_id, number):
                    own.append(range(declared.first, declared.end))
            end = max([partition.start_offset, *(each.stop for each in own)])
            for gap in uncovered(range(starts[number], end), own):
                state.lost.append(_lost(topic.topic_id, number, gap))
            if end < partition.next_offset:
                self.not_uploaded.append(_lost(topic.topic_id, number, range(end, partition.next_offset)))
            partition.next_offset = end
        ends = tuple(each.next_offset for each in topic.partitions)
        return BackupTopic(topic.topic_id, topic.name, ends, tuple(each.file for each in objects if each))

    def _substitute(
        self,
        objects: list[_Object | None],
        name: ObjectName,
        size: int,
        topic: entry_pb2.TopicState,
        starts: Sequence[int],
        lost: Sequence[entry_pb2.LostRange],
    ) -> None:
        """Insert a released object where the list has a local or lost file, if its offsets fit there."""
        try:
            reach = Reach.of(open_object(self, str(name), size))
        except Corrupt:
            return
        ranges = reach.ranges(starts)
        gaps = [each for each in lost if each.topic_id == topic.topic_id and each.partition < len(ranges)]
        if not any(ranges) or any(overlap([ranges[x.partition]], [range(x.first, x.end)]) for x in gaps):
            return
        slot = _free_slot(objects, reach, starts)
        if slot is not None and (found := self._verified(name, size, topic.name)):
            objects[slot:slot] = [None, found]  # offsets may still be missing on either side

    def _verified(self, name: ObjectName, size: int, topic: str) -> _Object | None:
        """Read an object. It is intact if its stub has the checksum that its name states."""
        with suppress(Corrupt):
            file, sum_ = open_object(self, str(name), size), new_archive_sum()
            described = Description(file, name.folder, name.topic_id, name.replaces)
            for step in described.steps(sum_.update):
                self._done += step
                self._report(self._done, topic)
            if described.name == name:
                found = BackupFile(int.from_bytes(sum_.digest(), "little"), "data", size)
                self._objects[found.name] = str(name)
                return _Object(found, Reach.of(file))
        self._warn(f"{self.where(str(name))} is corrupt")
        return None


def _free_slot(objects: Sequence[_Object | None], reach: Reach, starts: Sequence[int]) -> int | None:
    """Return the position of an unavailable file at which another file keeps the list in offset order."""
    slot = None
    may_be_later = True
    for position, each in enumerate(objects):
        if each is None:
            if may_be_later:
                slot = position
            continue
        may_be_later = may_be_later and each.reach.precedes(reach, starts)
        if not reach.precedes(each.reach, starts):
            slot = None
    return slot


def _move_starts(
    state: entry_pb2.StateSnapshot, starts: Mapping[tuple[int, int], int]
) -> list[entry_pb2.LostRange]:
    """Raise the start offsets of partitions, and return the offsets that this removes.

    The spared jobs before those offsets end too, because they may have been erased.
    """
    for own in queue_partitions(state):
        ownership = Ownership.of(own)
        for number in waiting_jobs.partitions_with_spared(ownership):
            if waiting_jobs.drop_spared(ownership, number, starts.get((own.topic_id, number), 0)):
                own.CopyFrom(ownership.to_state(own.topic_id))
    removed = []
    for topic in state.topics:
        for number, partition in enumerate(topic.partitions):
            if offsets := range(partition.start_offset, starts.get((topic.topic_id, number), 0)):
                removed.append(_lost(topic.topic_id, number, offsets))
                partition.start_offset = offsets.stop
    return removed


def _undecided(state: entry_pb2.StateSnapshot) -> Iterator[entry_pb2.LostRange]:
    """Yield each partition's offsets from its first open transaction on, which may have committed since."""
    topics = {each.topic_id: each for each in state.topics}
    for own in state.partition_transactions:
        partition = topics[own.topic_id].partitions[own.partition]
        first = min((each.offset for each in own.open), default=partition.next_offset)
        if offsets := range(max(first, partition.start_offset), partition.next_offset):
            yield _lost(own.topic_id, own.partition, offsets)


def _cut_to_ends(state: entry_pb2.StateSnapshot, redacted: Mapping[tuple[int, int], Set[int]]) -> None:
    """Set the pending redactions, and forget what the state knows about offsets that new records will get."""
    ends = {
        (x.topic_id, number): each.next_offset
        for x in state.topics
        for number, each in enumerate(x.partitions)
    }
    rotating = {each.topic_id for each in state.redactions if each.changes_key or each.earlier.changes_key}
    rotating &= {each.topic_id for each in state.topics}
    hidden: dict[int, dict[int, set[int]]] = {topic_id: {} for topic_id in rotating}
    for (topic_id, number), pending in redacted.items():
        if kept := {x for x in pending if x < ends.get((topic_id, number), 0)}:
            hidden.setdefault(topic_id, {})[number] = kept
    lost = list(state.lost)
    for name in ("redactions", "lost"):
        state.ClearField(name)
    for topic_id, offsets in sorted(hidden.items()):
        added = state.redactions.add(topic_id=topic_id, changes_key=topic_id in rotating)
        for number in sorted(offsets):
            added.partitions.add(partition=number, offsets=sorted(offsets[number]))
    for gap in lost:
        if kept_gap := range(gap.first, min(gap.end, ends[gap.topic_id, gap.partition])):
            state.lost.append(_lost(gap.topic_id, gap.partition, kept_gap))
    for own in state.partition_transactions:
        end = ends[own.topic_id, own.partition]
        opened, aborted = [x for x in own.open if x.offset < end], [x for x in own.aborted if x.first < end]
        own.ClearField("open")
        own.ClearField("aborted")
        own.open.extend(opened)
        own.aborted.extend(aborted)
        for each_range in own.aborted:
            each_range.end = min(each_range.end, end)


def _lost(topic_id: int, partition: int, offsets: range) -> entry_pb2.LostRange:
    return entry_pb2.LostRange(topic_id=topic_id, partition=partition, first=offsets.start, end=offsets.stop)
