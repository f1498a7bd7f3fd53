"""Batches together with the files that hold them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, groupby, repeat
from operator import itemgetter
from typing import NamedTuple, TypeAlias, overload

from quorumlog.storage.catalogue.batch_file import BatchFile
from quorumlog.storage.format.offset_index import BatchRow, PackedRows
from quorumlog.storage.record_index import RecordIndex


class Excerpt(NamedTuple):
    """Some parts of a stored batch, which are read as a batch of their own."""

    file: int | BatchFile
    record_index: RecordIndex
    parts: range


Holder: TypeAlias = int | BatchFile | Excerpt  # a segment, by its base; an archive file; or parts of a batch
Located: TypeAlias = tuple[Holder, BatchRow]


class LocatedRows(Sequence[Located]):
    """Many batches of a partition, grouped by file. Only a batch that is accessed becomes an object."""

    __slots__ = ("by_file",)

    def __init__(self, by_file: Sequence[tuple[Holder, Sequence[BatchRow]]]) -> None:
        self.by_file = [(holder, PackedRows.of(rows)) for holder, rows in by_file if rows]

    @classmethod
    def of(cls, located: Sequence[Located]) -> LocatedRows:
        if isinstance(located, LocatedRows):
            return located
        return cls([(holder, [row for _, row in own]) for holder, own in groupby(located, itemgetter(0))])

    def __len__(self) -> int:
        return sum(len(rows) for _, rows in self.by_file)

    def __iter__(self) -> Iterator[Located]:
        return chain.from_iterable(zip(repeat(holder), rows) for holder, rows in self.by_file)

    @overload
    def __getitem__(self, index: int) -> Located: ...
    @overload
    def __getitem__(self, index: slice) -> list[Located]: ...
    def __getitem__(self, index: int | slice) -> Located | list[Located]:
        if isinstance(index, slice):
            return list(self)[index]
        index = range(len(self))[index]
        for holder, rows in self.by_file:
            if index < len(rows):
                return holder, rows[index]
            index -= len(rows)
        raise AssertionError("the index must be in range")
