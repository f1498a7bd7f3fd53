"""The objects that this cluster has released and not deleted yet. It does no I/O; the manifest stores it."""

from __future__ import annotations

import enum
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from quorumlog.node.machine.archive.archives import MAX_FILES
from quorumlog.proto import entry_pb2
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED, ArchivedTopic

REPLACED_MAX: Final = MAX_FILES  # a key retirement replaces every object


class Cause(enum.IntEnum):
    """Why an object was released. The values are stored."""

    REWRITTEN = 0  # or not known: its records may live on in other files
    TRIMMED = 1  # all its records are before the topic's start
    TOPIC_DELETED = 2


class Release(NamedTuple):
    """When and why an object was released."""

    topic_id: int
    time_ms: int
    cause: int


class Ledger:
    """Follows the topics' file lists, and records each object that leaves them."""

    def __init__(self, manifest: entry_pb2.BucketManifest) -> None:
        """Continue from a manifest of this cluster's own history, or from an empty one."""
        stored = manifest.releases
        releases = map(Release, stored.topic_ids, stored.times_ms, stored.causes)
        self.released: dict[int, Release] = dict(zip(stored.stubs, releases, strict=True))  # by stub
        self._replaced = list(stored.replaced)  # so that a rolled-back cluster can find their successors
        self._topic_ids = {
            each.topic_id for each in self.released.values() if each.cause != Cause.TOPIC_DELETED
        }
        self._lists: Mapping[int, ArchivedTopic] = {
            each.topic_id: NOT_ARCHIVED._replace(files=tuple(each.files), remote=frozenset(each.remote))
            for each in manifest.state.archived
        }

    def follow(self, lists: Mapping[int, ArchivedTopic], topic_ids: Container[int], time_ms: int) -> None:
        """Record what a later state has released. `time_ms` is no earlier than its last change."""
        for topic_id, old in self._lists.items():
            new = lists.get(topic_id, NOT_ARCHIVED)
            if new is not old and (gone := old.remote - new.remote):
                self.add(topic_id, gone, time_ms, Cause.REWRITTEN)
                self.add(topic_id, gone.intersection(_trimmed(old, new)), time_ms, Cause.TRIMMED)
        self._lists = {topic_id: each for topic_id, each in lists.items() if each.remote}
        if deleted := {each for each in self._topic_ids if each not in topic_ids}:
            self._topic_ids -= deleted
            for stub, each in self.released.items():
                if each.topic_id in deleted:
                    self.released[stub] = Release(each.topic_id, time_ms, Cause.TOPIC_DELETED)

    def add(self, topic_id: int, stubs: Iterable[int], time_ms: int, cause: Cause) -> None:
        """Record that objects were released."""
        self.released.update(dict.fromkeys(stubs, Release(topic_id, time_ms, cause)))
        self._topic_ids.add(topic_id)

    def has_topic(self, topic_id: int) -> bool:
        """Return whether a released object belongs to a topic."""
        return any(each.topic_id == topic_id for each in self.released.values())

    def forget(self, stubs: Iterable[int]) -> None:
        """Record that objects were deleted."""
        for stub in stubs:
            release = self.released.pop(stub, None)
            if release is not None and release.cause == Cause.REWRITTEN:
                self._replaced.append(stub)
        del self._replaced[:-REPLACED_MAX]

    def due(self, now_ms: int, grace_ms: int, reclaim_ms: int) -> Iterator[tuple[int, Release]]:
        """Yield the stubs whose objects have waited long enough. A time in the future becomes `now_ms`."""
        for stub, each in self.released.items():
            if each.time_ms > now_ms:
                self.released[stub] = each._replace(time_ms=now_ms)
            elif each.time_ms + (reclaim_ms if each.cause == Cause.TOPIC_DELETED else grace_ms) <= now_ms:
                yield stub, each

    def save(self) -> Callable[[], entry_pb2.Releases]:
        """Copy the ledger, and return a function that encodes the copy in any thread."""
        released, replaced = dict(self.released), list(self._replaced)
        return lambda: entry_pb2.Releases(
            stubs=released,
            topic_ids=[each.topic_id for each in released.values()],
            times_ms=[each.time_ms for each in released.values()],
            causes=[int(each.cause) for each in released.values()],
            replaced=replaced,
        )


def _trimmed(old: ArchivedTopic, new: ArchivedTopic) -> tuple[int, ...]:
    """Return the files that were dropped from the start of a list, with no other file in their place."""
    if not new.files:
        return old.files
    return old.files[: old.files.index(new.files[0])] if new.files[0] in old.files else ()
