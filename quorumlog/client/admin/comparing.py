"""Compares replicas by the checksums of their segments. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

Verdict: TypeAlias = Literal["equal", "differs", "damaged", "missing", "-"]


@dataclass(frozen=True, slots=True)
class SegmentSum:
    """The checksums of one segment on one node. `error` describes any corruption."""

    base: int
    last_index: int
    bytes: int
    crc32c: int
    chain: int
    error: str = ""

    @property
    def content(self) -> tuple[int, int, int, int]:
        """The segment's last index, size and checksums, which must be equal on all intact replicas."""
        return self.last_index, self.bytes, self.crc32c, self.chain


@dataclass(frozen=True, slots=True)
class SegmentComparison:
    """The result of comparing one segment across replicas, such as "equal", for each node.

    A node's result is "-" if it has deleted the segment or has not sealed it yet.
    """

    base: int
    last_index: int
    bytes: int
    nodes: dict[str, Verdict]

    @property
    def is_good(self) -> bool:
        """Whether no node's copy is different, corrupt or missing."""
        return all(verdict in ("equal", "-") for verdict in self.nodes.values())


@dataclass(frozen=True, slots=True)
class Comparison:
    """A comparison of a cluster's replicas, segment by segment."""

    nodes: tuple[str, ...]  #: The ids of the compared nodes, sorted.
    segments: tuple[SegmentComparison, ...]
    damage: dict[str, dict[int, str]]  #: The corruption found, by node id and segment base.
    no_answer: dict[str, str]  #: The error of each node that did not respond, by node id.
    last_index: int = 0  #: The Raft index of the last compared entry; 0 if there was none.
    #: The nodes that could not be compared to the end, each with its last compared entry (0: none).
    incomplete: dict[str, int] = field(default_factory=dict)
    #: The number of archive files checked, by node id.
    archive_files: dict[str, int] = field(default_factory=dict)
    #: The corrupt or missing archive files, by node id and file name, or URL for an object of tiered storage.
    archive_damage: dict[str, dict[str, str]] = field(default_factory=dict)
    remote_files: int = 0  #: The number of objects of tiered storage that were checked.

    @property
    def equal(self) -> bool:
        """Whether every node reported all its segment checksums, and all replicas are intact and equal."""
        return not self.no_answer and not self.incomplete and self.is_good

    @property
    def is_good(self) -> bool:
        """Whether the replicas on the nodes that responded are intact and equal."""
        return not self.damage and not self.archive_damage and all(each.is_good for each in self.segments)


def comparison(
    sums: Mapping[str, Sequence[SegmentSum]], no_answer: Mapping[str, str], through_index: int = 0
) -> Comparison:
    """Build a Comparison from the segment checksums of each node.

    `no_answer` has the error of each node that did not respond. `through_index` is the entry up to which the
    nodes were asked for checksums.
    """
    damage = {node: {each.base: each.error for each in found if each.error} for node, found in sums.items()}
    damage = {node: found for node, found in damage.items() if found}
    segments = tuple(compare(sums))
    last_index = max((each.last_index for each in segments), default=0)
    reached = {node: max((each.last_index for each in found), default=0) for node, found in sums.items()}
    incomplete = {node: index for node, index in reached.items() if index < through_index}
    return Comparison(tuple(sorted(sums)), segments, damage, dict(no_answer), last_index, incomplete)


def compare(sums: Mapping[str, Sequence[SegmentSum]]) -> list[SegmentComparison]:
    """Compare each segment across the nodes, taking the most common checksum as correct.

    In a tie, every copy is reported as different. A segment that a node lacks is reported as missing only if
    the node has both an earlier and a later segment.
    """
    by_node = {node: {each.base: each for each in found} for node, found in sums.items()}
    bases = sorted({base for found in by_node.values() for base in found})
    return [_compare(base, by_node) for base in bases]


def _compare(base: int, by_node: Mapping[str, Mapping[int, SegmentSum]]) -> SegmentComparison:
    here = {node: found[base] for node, found in by_node.items() if base in found}
    contents = Counter(each.content for each in here.values() if not each.error)
    most = contents.most_common(2)
    is_tied = len(most) == 2 and most[0][1] == most[1][1]
    right = most[0][0] if most and not is_tied else None
    verdicts: dict[str, Verdict] = {}
    for node, found in by_node.items():
        if node in here:
            each = here[node]
            verdicts[node] = "damaged" if each.error else "equal" if each.content == right else "differs"
        else:
            verdicts[node] = "missing" if found and min(found) < base < max(found) else "-"
    shown = right or next(iter(here.values())).content
    return SegmentComparison(base, shown[0], shown[1], verdicts)
