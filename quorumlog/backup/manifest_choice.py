"""Chooses the manifest and the topics to restore from a bucket. It does no I/O.

An older manifest does not know the later redactions, so the other manifests of its folder restrict it.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Mapping
from typing import Final

from quorumlog.backup.index import BackupError
from quorumlog.proto.entry_pb2 import BucketManifest, StateSnapshot, TopicState
from quorumlog.storage.tiering.manifest import (
    TOPIC_FIELDS,
    copy_topics,
    precedes,
    restorable_stubs,
    topics_of,
)

_NAMES_SHOWN: Final = 10


class ManifestChoice:
    """One manifest among all those in a bucket."""

    def __init__(
        self, manifests: Mapping[str, BucketManifest], wanted_id: str, topic: str, own_cluster_id: str = ""
    ) -> None:
        """Choose by id, or else the newest of the only history. Raises BackupError.

        `topic` is NAME or NAME@ID. If it is empty, all tiered topics are chosen. With `own_cluster_id`,
        the history of another cluster needs `wanted_id`.
        """
        self._name = _choose(manifests, wanted_id, topic, own_cluster_id)
        self._topic = topic
        self._siblings = {x: each for x, each in manifests.items() if _folder_of(x) == _folder_of(self._name)}
        self.manifest = manifests[self._name]
        self.id = _id_of(self._name)
        self.folder = bytes.fromhex(_folder_of(self._name))

    def state(self) -> StateSnapshot:
        """Return the state with only the chosen topics. Raises BackupError."""
        topics = _matching(self.manifest, self._topic)
        if self._topic and not topics:
            raise BackupError(f"manifest {self.id} has no topic {self._topic!r}")
        if self._topic and len(topics) > 1:
            lines = [f"  --topic {x.name}@{x.topic_id}: created {_time(x.created_ms)}" for x in topics]
            raise BackupError("\n".join([f"this bucket has several topics named {self._topic}:", *lines]))
        state = StateSnapshot()
        state.CopyFrom(self.manifest.state)
        for name in TOPIC_FIELDS:
            state.ClearField(name)
        for source in (self.manifest.state, self.manifest.former):
            copy_topics(source, state, {each.topic_id for each in topics})
        return state

    def redacted(self) -> dict[tuple[int, int], set[int]]:
        """Return the offsets whose redaction is pending in any history, by topic id and partition."""
        found: dict[tuple[int, int], set[int]] = {}
        for other in self._siblings.values():
            for each in other.state.redactions:
                for part in each.partitions:
                    found.setdefault((each.topic_id, part.partition), set()).update(part.offsets)
        return found

    def erased_before(self) -> dict[tuple[int, int], int]:
        """Return the offset after each partition's last redacted record that is trimmed, if there is one."""
        found: dict[tuple[int, int], int] = {}
        for other in self._siblings.values():
            starts = {
                (topic_id, number): each.start_offset
                for topic_id, topic in topics_of(other).items()
                for number, each in enumerate(topic.partitions)
            }
            for each in other.state.redactions:
                for part in each.partitions:
                    key = each.topic_id, part.partition
                    ends = [offset + 1 for offset in part.offsets if offset < starts.get(key, 0)]
                    found[key] = max([found.get(key, 0), *ends])
        return found

    def readable_stubs(self, warn: Callable[[str], None]) -> set[int]:
        """Return the stubs of the objects in which all redacted records can be identified."""
        stubs = restorable_stubs(self.manifest)
        for name, other in self._siblings.items():
            if not _succeeds(self._siblings, name, self._name):
                unsafe = self._stubs_with_redacted_keys(other)
            elif other.HasField("former"):
                unsafe = stubs
            else:
                warn(f"the newer {name} is from 0.4.0, and lacks the redactions of topics that it omits")
                continue
            if omitted := (stubs & unsafe) - restorable_stubs(other):
                warn(f"skipping {len(omitted)} object(s) that {name} omits: they may hold redacted records")
                stubs = stubs - omitted
        return stubs

    def _stubs_with_redacted_keys(self, other: BucketManifest) -> set[int]:
        """Return the stubs of the topics that another history has compacted, and then redacted."""
        own = topics_of(self.manifest)
        redacted = {each.topic_id for each in other.state.redactions if each.partitions}
        topic_ids = {
            topic_id
            for topic_id, topic in topics_of(other).items()
            if topic_id in redacted and topic_id in own and topic.compacted_at > own[topic_id].compacted_at
        }
        releases = zip(self.manifest.releases.stubs, self.manifest.releases.topic_ids, strict=True)
        stubs = {stub for stub, topic_id in releases if topic_id in topic_ids}
        return stubs.union(*(x.remote for x in self.manifest.state.archived if x.topic_id in topic_ids))


def former_names(manifest: BucketManifest) -> str:
    """Return the first names of the topics that only `--topic` restores, or an empty string."""
    return ", ".join(sorted({each.name for each in _former(manifest)})[:_NAMES_SHOWN])


def _former(manifest: BucketManifest) -> list[TopicState]:
    """Return the deleted or untiered topics that still have an object to restore."""
    topic_of = dict(zip(manifest.releases.stubs, manifest.releases.topic_ids, strict=True))
    topic_ids = {topic_of[stub] for stub in manifest.releases.restorable}
    return [each for each in manifest.former.topics if each.topic_id in topic_ids]


def _matching(manifest: BucketManifest, topic: str) -> list[TopicState]:
    if not topic:
        return list(manifest.state.topics)
    topics = *_former(manifest), *manifest.state.topics
    return [each for each in topics if topic in (each.name, f"{each.name}@{each.topic_id}")]


def _succeeds(manifests: Mapping[str, BucketManifest], new: str, old: str) -> bool:
    if old in manifests[new].foreign or new in manifests[old].foreign:
        return False
    return old in manifests[new].earlier or precedes(manifests[old], manifests[new])


def _choose(manifests: Mapping[str, BucketManifest], wanted_id: str, topic: str, own_cluster_id: str) -> str:
    heads = [old for old in manifests if not any(_succeeds(manifests, new, old) for new in manifests)]
    # A running cluster keeps replacing its manifest, so the newest one also goes by its epoch.
    ids = {name: _id_of(name) for name in manifests}
    for epoch, name in {manifests[name].ownership.epoch: name for name in heads}.items():
        ids[name] = epoch[:8].hex()
    if wanted_id:
        found = [name for name in manifests if wanted_id in (ids[name], _id_of(name))]
        problem = f"{wanted_id} not found"
    else:
        found = [name for name in heads if _matching(manifests[name], topic)]
        problem = f"no topic {topic!r}" if topic else "no tiered topic"
        if own_cluster_id and found:
            found = [name for name in found if manifests[name].state.birth_id.hex() == own_cluster_id]
            problem = f"only other clusters than the running one have the topic {topic!r}"
    if len(found) == 1:
        return found[0]
    if found:
        problem = "several histories"
    lines = [f"{problem} in this bucket, which has these manifests:"]
    for name, each in sorted(manifests.items(), key=lambda pair: pair[1].written_ms):
        line = f"  --id {ids[name]}: cluster {each.cluster}, folder {_folder_of(name)}, "
        line += f"as of {_time(each.written_ms)}, {len(each.state.topics)} topic(s)"
        if names := former_names(each):
            line += f"; only with --topic: {names}"
        lines.append(line)
    raise BackupError("\n".join(lines))


def _id_of(name: str) -> str:
    return name.rpartition("-")[2]


def _folder_of(name: str) -> str:
    return name.partition("/")[0]


def _time(time_ms: int) -> str:
    return f"{dt.datetime.fromtimestamp(time_ms / 1000):%F %T}"
