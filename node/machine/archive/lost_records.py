"""The offsets whose records are lost with an object of tiered storage. An operator declares them."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from operator import attrgetter
from typing import Final

from quorumlog.node.machine.feature_level import FeatureLevel
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.part import Context, Part, Parts, Saved
from quorumlog.node.machine.spared_records import SparedRecords
from quorumlog.node.machine.topics import Topics
from quorumlog.proto import entry_pb2
from quorumlog.proto.features import Feature
from quorumlog.storage.format.offset_index import PartitionKey
from quorumlog.storage.tiering.coverage import joined

MAX_RANGES: Final = 65_536  # adjacent ones count as one


class LostRecords(Part):
    """Holds each partition's gaps, ascending, while their offsets are stored."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._topics = parts[Topics]
        self.gaps: Mapping[PartitionKey, tuple[range, ...]] = {}  # replaced as a whole

    def next_gap(self, key: PartitionKey, offset: int) -> range | None:
        """Return the gap that holds an offset, or else the first one after it."""
        gaps = self.gaps.get(key, ())
        number = bisect_right(gaps, offset, key=attrgetter("stop"))
        return gaps[number] if number < len(gaps) else None

    def between(self, key: PartitionKey, first: int, end: int) -> Iterator[range]:
        """Yield the lost offsets from `first` to before `end`."""
        while first < end and (gap := self.next_gap(key, first)) and gap.start < end:
            yield range(max(first, gap.start), min(end, gap.stop))
            first = gap.stop

    def has_space(self, count: int) -> bool:
        """Return whether this many more gaps fit."""
        return count + sum(map(len, self.gaps.values())) <= MAX_RANGES

    def add(self, lost: Iterable[entry_pb2.LostRange]) -> None:
        """Declare gaps."""
        self.gaps = _with(self.gaps, lost)

    def forget_topic(self, topic_id: int, context: Context) -> None:
        self.gaps = {key: gaps for key, gaps in self.gaps.items() if key[0] != topic_id}

    def advance_starts(self, topic_ids: Collection[int], context: Context) -> None:
        kept = dict(self.gaps)
        for key, gaps in self.gaps.items():
            if key[0] in topic_ids and (topic := self._topics.with_id(key[0])) is not None:
                start = topic.partitions[key[1]].start_offset
                if self._parts[FeatureLevel].has(Feature.WAITING_JOBS):
                    start = SparedRecords(self._parts[Groups], topic).stored_start(key[1])
                kept[key] = tuple(each for each in gaps if each.stop > start)
        self.gaps = {key: gaps for key, gaps in kept.items() if gaps}

    def save(self) -> Saved:
        return partial(_write, self.gaps)

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        return partial(setattr, self, "gaps", _with({}, snapshot.lost))


def _with(
    gaps: Mapping[PartitionKey, tuple[range, ...]], lost: Iterable[entry_pb2.LostRange]
) -> dict[PartitionKey, tuple[range, ...]]:
    added: dict[PartitionKey, list[range]] = {}
    for each in lost:
        added.setdefault((each.topic_id, each.partition), []).append(range(each.first, each.end))
    return {**gaps, **{key: joined([*gaps.get(key, ()), *new]) for key, new in added.items()}}


def _write(
    gaps: Mapping[PartitionKey, tuple[range, ...]], snapshot: entry_pb2.StateSnapshot
) -> Iterable[bytes]:
    for (topic_id, partition), ranges in sorted(gaps.items()):
        for each in ranges:
            snapshot.lost.add(topic_id=topic_id, partition=partition, first=each.start, end=each.stop)
    return ()
