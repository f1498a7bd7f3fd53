"""Presents the bucket of a lost cluster as a backup: its newest manifest, and the objects that this lists.

Every object is read once to verify it, and to get the checksum that names an archive file. The restore then
copies it, so the new cluster never needs or deletes the old one's objects.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from quorumlog.backup.index import Backup, BackupError, BackupFile, BackupTopic
from quorumlog.backup.target import S3Target
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.proto import entry_pb2
from quorumlog.proto.entry_pb2 import BucketManifest
from quorumlog.storage.archive.upload import Description
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import new_archive_sum
from quorumlog.storage.format.remote_file import ObjectName, prefix_of
from quorumlog.storage.tiering.coverage import Reach, covered, uncovered
from quorumlog.storage.tiering.download import open_object
from quorumlog.storage.tiering.manifest import index_of, read_manifest


class _Object(NamedTuple):
    file: BackupFile
    reach: Reach


class BucketSource(S3Target):
    """A Target that reads the files of `backup()` from the objects of tiered storage."""

    def __init__(self, where: str, report: Callable[[int, str], None], warn: Callable[[str], None]) -> None:
        super().__init__(where)
        self.missing: list[entry_pb2.LostRange] = []  # gaps between the restored records
        self.not_uploaded: list[entry_pb2.LostRange] = []  # after them, as far as the manifest knows
        self._report, self._warn = report, warn
        self._objects: dict[str, str] = {}  # by the name of the backup's file
        self._state: dict[str, bytes] = {}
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
        found = {}
        for folder in self.folders():
            for name in filter(index_of, self.listing(f"{folder}/manifest-")):
                try:
                    if manifest := read_manifest(self, name):
                        found[name] = manifest
                except Corrupt as error:
                    self._warn(str(error))
        return found

    def backup(self, manifests: Mapping[str, BucketManifest], wanted: str) -> Backup:
        """Read the objects of the manifest with this id, or of the only cluster. Raises BackupError."""
        name = _choose(manifests, wanted)
        manifest, folder = manifests[name], bytes.fromhex(name.partition("/")[0])
        state = manifest.state
        if state.feature_level > NEWEST_LEVEL:
            raise BackupError("this bucket was written by a newer version of quorumlog")
        lists = {each.topic_id: each for each in state.archived}
        topics = tuple(self._topic(folder, each, lists.get(each.topic_id)) for each in state.topics)
        state.bucket = self.url.rstrip("/")
        state.lost.extend(self.missing)
        # A redaction that is pending in any history of this folder applies.
        redactions = [
            x
            for other, each in manifests.items()
            if other.startswith(prefix_of(folder))
            for x in each.state.redactions
        ]
        _cut_to_ends(state, redactions)
        content, sum_ = state.SerializeToString(deterministic=True), new_archive_sum()
        sum_.update(content)
        file = BackupFile(int.from_bytes(sum_.digest(), "little"), "state", len(content))
        self._state[file.name] = content
        birth_id = state.birth_id.hex()
        return Backup(_id_of(name), manifest.cluster, birth_id, state.raft_index, state.time_ms, file, topics)

    def _topic(
        self, folder: bytes, topic: entry_pb2.TopicState, archived: entry_pb2.ArchivedTopicState | None
    ) -> BackupTopic:
        """Find a topic's intact objects, and make it end where they do."""
        sizes = self.listing(prefix_of(folder, topic.topic_id))
        names = {name.stub: name for name in map(ObjectName.parse, sizes) if name}
        objects = [
            self._verified(names[stub], sizes[str(names[stub])], topic.name) if stub in names else None
            for stub in (archived.files if archived else ())
        ]
        starts = [each.start_offset for each in topic.partitions]
        ranges = list(covered((each and each.reach for each in objects), starts))
        for number, partition in enumerate(topic.partitions):
            own = [each[number] for each in ranges if number < len(each)]
            end = max([partition.start_offset, *(each.stop for each in own)])
            for found, gaps in (
                (self.missing, uncovered(range(partition.start_offset, end), own)),
                (self.not_uploaded, filter(None, [range(end, partition.next_offset)])),
            ):
                found += (_lost(topic.topic_id, number, each) for each in gaps)
            partition.next_offset = end
        ends = tuple(each.next_offset for each in topic.partitions)
        return BackupTopic(topic.topic_id, topic.name, ends, tuple(each.file for each in objects if each))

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


def _id_of(name: str) -> str:
    return name.rpartition("-")[2]


def _choose(manifests: Mapping[str, BucketManifest], wanted: str) -> str:
    """Return the name of the wanted manifest, or of the newest one if all are from one history."""
    by_epoch = sorted(manifests, key=lambda name: (manifests[name].term, manifests[name].serial))
    newest = set({manifests[name].ownership.epoch: name for name in by_epoch}.values())
    heads = newest.difference(*(each.earlier for each in manifests.values()))
    # Without topics, a history is no candidate, but its predecessors are: a copy may have deleted them.
    heads = {x for x in heads if manifests[x].state.topics} or {
        x for x in newest if manifests[x].state.topics
    }
    found = [name for name in manifests if _id_of(name) == wanted] if wanted else list(heads)
    if len(found) == 1:
        return found[0]
    lines = [
        f"  --id {_id_of(name)}: cluster {each.cluster}, folder {name.partition('/')[0]}, "
        f"as of {dt.datetime.fromtimestamp(each.written_ms / 1000):%F %T}, {len(each.state.topics)} topic(s)"
        for name, each in sorted(manifests.items(), key=lambda pair: pair[1].written_ms)
    ]
    problem = f"{wanted} not found" if wanted else "several histories" if found else "no tiered topic"
    raise BackupError("\n".join([f"{problem} in this bucket, which has these manifests:", *lines]))


def _cut_to_ends(state: entry_pb2.StateSnapshot, redactions: Sequence[entry_pb2.RedactedTopic]) -> None:
    """Set the pending redactions, and forget what the state knows about offsets that new records will get."""
    ends = {
        (x.topic_id, number): each.next_offset
        for x in state.topics
        for number, each in enumerate(x.partitions)
    }
    rotating = {each.topic_id for each in state.redactions if each.changes_key or each.earlier.changes_key}
    hidden: dict[int, dict[int, set[int]]] = {topic_id: {} for topic_id in rotating}
    for each in redactions:
        for part in each.partitions:
            if kept := {x for x in part.offsets if x < ends.get((each.topic_id, part.partition), 0)}:
                hidden.setdefault(each.topic_id, {}).setdefault(part.partition, set()).update(kept)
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
