"""Replaces a lost object with a local archive file, which is then uploaded again.

The records come from other objects: the files of a backup that an operator has uploaded, or the lost object's
*successors*. A foreign manifest that has released the object descends from a history that had it, so its
objects hold the same records at those offsets, less the redacted ones. Offsets that no source covers become a
gap, but only if an operator accepts that.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from typing import NamedTuple

from quorumlog.node.base import threads
from quorumlog.node.cleaner import layout
from quorumlog.node.cleaner.facts import Facts
from quorumlog.node.cleaner.plan import Refill, Rewrite
from quorumlog.node.machine.spared_records import spared_in, stored_starts_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.tiering.inventory import Located
from quorumlog.node.tiering.keeper import ManifestKeeper
from quorumlog.proto import entry_pb2
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.remote_file import ObjectName, prefix_of
from quorumlog.storage.tiering.bucket import Bucket
from quorumlog.storage.tiering.coverage import Reach, covered, overlap, uncovered
from quorumlog.storage.tiering.download import open_object
from quorumlog.storage.tiering.manifest import index_of, read_manifest

logger = logging.getLogger(__name__)


class Sources(NamedTuple):
    """Objects in offset order, and the offsets for which they have all records, by partition."""

    names: Sequence[str] = ()
    covered: Sequence[Sequence[range]] = ()

    def gaps(self, lost: Located) -> list[entry_pb2.LostRange]:
        """Return the offsets of a lost object that these objects lack."""
        return [
            entry_pb2.LostRange(topic_id=lost.topic.topic_id, partition=number, first=x.start, end=x.stop)
            for number, wanted in enumerate(lost.ranges)
            for x in uncovered(wanted, self.covered[number] if number < len(self.covered) else ())
        ]

    def missing(self, lost: Located) -> int:
        """Return how many offsets of a lost object these objects lack."""
        return sum(each.end - each.first for each in self.gaps(lost))


class _Order(NamedTuple):
    lost: Located
    refill: Refill
    outcome: asyncio.Future[str]  # an error message, or empty


class Repairs:
    """The repairs that wait for the cleaner."""

    def __init__(self, raft_group: RaftGroup, manifests: ManifestKeeper) -> None:
        self._machine = raft_group.machine
        self._bucket = raft_group.reader.store.bucket
        self._keeper = manifests
        self._orders: dict[int, _Order] = {}  # by stub

    async def successors(self, lost: Sequence[Located]) -> list[Sources]:
        """Return the best sources that the bucket has for each object. Raises StorageError."""
        best = [Sources()] * len(lost)
        for name in sorted(filter(index_of, self._keeper.foreign)) if lost else ():
            found = await threads.in_own_thread(partial(_successors, self._bucket, name, lost))
            best = [
                new if new.missing(each) < old.missing(each) else old
                for each, new, old in zip(lost, found, best, strict=True)
            ]
        return best

    def order(self, lost: Located, sources: Sources) -> asyncio.Future[str]:
        """Ask for a repair, unless one is waiting. The future gets an error message, or an empty string."""
        refill = Refill(tuple(sources.names), tuple(sources.gaps(lost)))
        order = _Order(lost, refill, asyncio.get_running_loop().create_future())
        return self._orders.setdefault(lost.remote.name.stub, order).outcome

    def next_rewrite(self, facts: Facts) -> Rewrite | None:
        """Return the rewrite for the oldest order."""
        for stub, order in list(self._orders.items()):
            topic, file = facts.topics.get(order.lost.topic.topic_id), facts.files.get(stub)
            if not self._is_listed(order):
                self.finish(stub, "")
            elif topic is not None and file is not None and stub in topic.archived.remote:
                starts = layout.highest(topic.stored, [each.start for each in order.lost.ranges])
                return Rewrite(topic, layout.refilled(topic, file, starts, order.refill))
        return None

    def finish(self, stub: int, problem: str) -> None:
        """Record the end of a rewrite. If the topic's files changed meanwhile, it is planned again."""
        order = self._orders.get(stub)
        if order is not None and (problem or not self._is_listed(order)):
            del self._orders[stub]
            order.outcome.set_result(problem)
            if problem:
                logger.warning("cannot repair a lost object of %s: %s", order.lost.offsets, problem)
            else:
                gaps = len(order.refill.gaps)
                logger.warning("replaced a lost object of %s, with %d gap(s)", order.lost.offsets, gaps)

    def _is_listed(self, order: _Order) -> bool:
        name = order.lost.remote.name
        return name.stub in self._machine.archives.topics.get(name.topic_id, NOT_ARCHIVED).remote


def _successors(bucket: Bucket, name: str, lost: Sequence[Located]) -> list[Sources]:
    manifest = entry_pb2.BucketManifest()
    with suppress(Corrupt):
        manifest = read_manifest(bucket, name) or manifest
    released = {*manifest.releases.stubs, *manifest.releases.replaced}
    by_topic: dict[int, list[tuple[str, list[range]]]] = {}
    found = []
    for each in lost:
        folder, topic_id, stub, _ = each.remote.name
        if stub in released and topic_id not in by_topic:
            by_topic[topic_id] = list(_objects(bucket, manifest.state, folder, topic_id))
        own = [x for x in by_topic[topic_id] if overlap(x[1], each.ranges)] if stub in released else []
        ranges = list(zip_longest(*(ranges for _, ranges in own), fillvalue=range(0)))
        found.append(Sources([text for text, _ in own], ranges))
    return found


def _objects(
    bucket: Bucket, state: entry_pb2.StateSnapshot, folder: bytes, topic_id: int
) -> Iterable[tuple[str, list[range]]]:
    """Return the name and the offsets of each file that another history lists for a topic."""
    files = next((each.files for each in state.archived if each.topic_id == topic_id), ())
    topic = next((each for each in state.topics if each.topic_id == topic_id), entry_pb2.TopicState())
    sizes = bucket.listing(prefix_of(folder, topic_id))
    names = {name.stub: text for text in sizes if (name := ObjectName.parse(text))}

    def reaches() -> Iterator[Reach | None]:
        for stub in files:
            try:
                yield Reach.of(open_object(bucket, names[stub], sizes[names[stub]]))
            except (KeyError, Corrupt):  # it is local there, or lost too
                yield None

    ranges = covered(reaches(), stored_starts_of(topic, spared_in(state).get(topic_id, {})))
    return [(names[stub], each) for stub, each in zip(files, ranges, strict=True) if each]
