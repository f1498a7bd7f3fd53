"""Merges key files in short steps and with little memory, without the entries of deleted records."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from quorumlog.storage.keys.key_file import ORDINAL_MASK, KeyFile, Ordinals
from quorumlog.storage.keys.spans import OFFSET_BITS, Spans

_STEP_BLOCKS: Final = 8  # of all files together: about a millisecond


def untrimmed(spans: Iterable[range], starts: Sequence[int]) -> Iterator[range]:
    """Yield what is left of each span, given the start offset of each partition. It may be empty."""
    for span in spans:
        partition = span.start >> OFFSET_BITS
        start = (partition << OFFSET_BITS) + starts[partition]
        yield range(min(max(span.start, start), span.stop), span.stop)


def merged(
    files: Sequence[KeyFile], starts: Sequence[int], redacted: Sequence[int]
) -> tuple[Spans, Iterator[list[int]]]:
    """Return what the files cover together, and their entries in ascending pieces, whose reads block.

    `starts` has the start offset of each partition, and `redacted` has positions.
    """
    spans = Spans(span for file in files for span in untrimmed(file.spans, starts))
    ordinals, blocks = Ordinals(spans), max(1, _STEP_BLOCKS // len(files))
    return spans, _in_order([_renumbered(file, ordinals, starts, redacted, blocks) for file in files])


def _renumbered(
    file: KeyFile, new: Ordinals, starts: Sequence[int], redacted: Sequence[int], step_blocks: int
) -> Iterator[list[int]]:
    """Yield the entries that are retained, with the ordinals of the new file."""
    old = file.ordinals
    # An ordinal belongs to the piece of the next bound: by turns the trimmed and the retained part of a span.
    bounds: list[int] = []
    shifts: list[int | None] = []
    for span in untrimmed(file.spans, starts):
        first = old.of(span.start)
        bounds += first, first + len(span)
        shifts += None, new.of(span.start) - first
    erased = {old.of(position) for position in redacted if position in file.spans}
    blocks = file.blocks()
    while step := list(islice(blocks, step_blocks)):
        yield [
            entry + shift
            for block in step
            for entry in block
            if (shift := shifts[bisect_right(bounds, ordinal := entry & ORDINAL_MASK)]) is not None
            and ordinal not in erased
        ]


def _in_order(sources: Sequence[Iterator[list[int]]]) -> Iterator[list[int]]:
    """Merge ascending pieces. Sorting them together is several times as fast as heapq.merge."""
    heads: dict[Iterator[list[int]], list[int]] = {source: [] for source in sources}
    while heads:
        for source in [source for source, head in heads.items() if not head]:
            if (head := next(source, None)) is None:
                del heads[source]
            else:
                heads[source] = head
        piece: list[int] = []
        if heads and all(heads.values()):
            bound = min(head[-1] for head in heads.values())
            for head in heads.values():
                piece += head[: (end := bisect_right(head, bound))]
                del head[:end]
            piece.sort()
        yield list(dict.fromkeys(piece))  # files overlap after a crash, or while one is being rebuilt
