"""Verification of rewritten archive files.

It rereads the sources and the output, and determines the expected records independently of rewrite.py. A bug
in either module, or a bit flip, is thus detected before any node relies on the files. If there are very many
keys, it checks a different sample each time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Sequence, Set
from hashlib import blake2b
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple

from quorumlog.proto.batch import ENCODING_MERGED, BatchColumns, decode_checked_batch
from quorumlog.storage.archive.filtering import decode_unless_malformed, within
from quorumlog.storage.archive.merging import must_split, split
from quorumlog.storage.archive.request import RewriteRequest, RewriteResult
from quorumlog.storage.archive.source import TopicSource
from quorumlog.storage.catalogue.batch_file import Batch
from quorumlog.storage.errors import StorageError
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.format.rewinds import rewound

KEYS: Final = 100_000  # approximate sample size; never exceeded by much more than twofold
_KEY_BYTES: Final = 64  # keys of this length or more are tracked by hash

_extent: Final = attrgetter("base_offset", "span", "encoding", "is_private")
_content: Final = attrgetter("count", "body_crc", "first_timestamp_ms")


class RewriteMismatch(StorageError):
    """The rewritten files lack a record, or contain one that they should not."""


class _Newest(NamedTuple):
    offset: int
    is_there: bool  # in the rewritten files
    may_go: bool
    may_stay: bool  # even if it is superseded


class _Products:
    """Pairs the batches of a new archive file with the original batches, so that they can be compared."""

    def __init__(self, batches: Iterator[Batch], first: int) -> None:
        self._batches = batches
        self._first = first
        self._ready: deque[Batch] = deque()

    def peek(self) -> BatchRow | None:
        if not self._ready:
            self._ready.extend(islice(self._batches, 1))
        return self._ready[0][0] if self._ready else None

    def is_next(self, source: BatchRow) -> bool:
        row = self.peek()
        return row is not None and _extent(row) == _extent(source)

    def take(self, source: BatchRow) -> Batch | None:
        """Return the rewritten form of a batch, or None if it was dropped. Raises RewriteMismatch."""
        row = self.peek()
        if row is None or row.base_offset >= source.next_offset:
            return None
        if row.encoding == ENCODING_MERGED != source.encoding:
            self._ready.extend(split(*self._ready.pop(), self._first))
        if not self.is_next(source):
            return None
        row, body = self._ready.popleft()
        if (row.append_time_ms, row.raft_index) != (source.append_time_ms, source.raft_index):
            raise RewriteMismatch(
                f"the rewrite changed the append time or Raft index of the batch at offset {row.base_offset}"
            )
        return row, body


class RewriteCheck:
    """Verifies new archive files against the records that they were written from, as `steps` is iterated."""

    def __init__(
        self, request: RewriteRequest, source: TopicSource, rewritten: RewriteResult, product: TopicSource
    ) -> None:
        self._request = request
        self._source = source
        self._product = product
        self._share = 1 + rewritten.records // KEYS  # one in this many keys is sampled
        self._dice = rewritten.files[0]  # seeds the sample
        self._newest: dict[bytes, _Newest] = {}  # of the sampled keys
        self._redacted = request.redacted_offsets()

    def steps(self) -> Iterator[int]:
        """Check rewritten files against their sources, yielding the bytes read as it proceeds.

        Raises RewriteMismatch, Corrupt.
        """
        for partition, first in self._request.starts():
            self._newest.clear()
            yield from self._compare(partition, first)
            for newest in self._newest.values():
                if not newest.is_there and not newest.may_go:
                    raise RewriteMismatch(
                        f"partition {partition}: the newest record of a key, at offset {newest.offset}, is "
                        "missing"
                    )

    def _compare(self, partition: int, first: int) -> Iterator[int]:
        topic_id = self._request.topic_id
        products = _Products(self._product.batches(topic_id, partition, first), first)
        redacted = self._redacted.get(partition, ())
        for stored, data in self._source.batches(topic_id, partition, first):
            whole = rewound(self._request.rewinds, stored)
            is_split = whole.encoding == ENCODING_MERGED and (
                not products.is_next(whole) or must_split(self._request, whole, data, first)
            )
            for row, body in split(whole, data, first) if is_split else [(whole, data)]:
                self._check(partition, row, body, products.take(row), set(within(row, redacted)))
            yield len(data)
        if (left := products.peek()) is not None:
            raise RewriteMismatch(
                f"partition {partition}: the rewritten batch at offset {left.base_offset} is not in the "
                "original files"
            )

    def _check(
        self, partition: int, row: BatchRow, body: bytes, found: Batch | None, redacted: Set[int]
    ) -> None:
        """Verify that `found`, a batch after a rewrite, retains the right records of the original batch."""
        trimmed = self._request.trimmed(partition, row)
        if found is None and len(trimmed) == row.span:
            return
        is_same = found is not None and _content(found[0]) == _content(row)
        is_compacted = self._request.compacts(row) and not row.is_private
        if not is_compacted and ((is_same and not redacted) or (found is None and len(redacted) == row.span)):
            return
        if (columns := decode_unless_malformed(row, body)) is None:
            if found is None if redacted else is_same:
                return
            verb = "erase" if redacted else "preserve"
            raise RewriteMismatch(f"the rewrite did not {verb} the malformed batch at {row.base_offset}")
        there = range(row.count) if is_same else _positions(row, columns, found)
        if any(row.base_offset + columns.offset_deltas[position] in redacted for position in there):
            raise RewriteMismatch(f"the rewrite kept a redacted record in the batch at {row.base_offset}")
        unwanted = {*redacted, *trimmed}
        if is_compacted:
            pinned = self._request.pinned(partition, row) - unwanted
            for position, delta in enumerate(columns.offset_deltas if pinned else ()):
                if row.base_offset + delta in pinned and position not in there:
                    raise RewriteMismatch(f"compaction lost the job at offset {row.base_offset + delta}")
            self._follow(row, columns, there, unwanted, pinned)
            if len(self._newest) > 2 * KEYS:  # the count of the result says nothing about deleted keys
                self._follow_fewer()
        elif any(
            position not in there and row.base_offset + delta not in unwanted
            for position, delta in enumerate(columns.offset_deltas)
        ):
            raise RewriteMismatch(f"the rewrite lost records of the batch at offset {row.base_offset}")

    def _follow(
        self,
        row: BatchRow,
        columns: BatchColumns,
        there: Collection[int],
        unwanted: Set[int],
        pinned: Set[int],
    ) -> None:
        """Raise RewriteMismatch if compaction kept a superseded record. Only a sample of keys is checked."""
        tombstones_go = row.raft_index < self._request.tombstones_before
        keys = columns.keys if columns.keys is not None else [None] * len(columns)
        chosen, share = self._dice % self._share, self._share
        for position, whole in enumerate(keys):
            key = whole if whole is None or len(whole) < _KEY_BYTES else blake2b(whole).digest()
            if key is not None and hash(key) % share != chosen:
                continue
            is_there = position in there
            offset = row.base_offset + columns.offset_deltas[position]
            if key is None:
                if not is_there and offset not in unwanted:
                    raise RewriteMismatch(f"compaction lost the keyless record at offset {offset}")
                continue
            before = self._newest.get(key)
            if before is not None and before.is_there and not before.may_stay:
                raise RewriteMismatch(
                    f"the record at offset {before.offset} was retained, although offset {offset} has a "
                    "newer record with its key"
                )
            may_go = offset in unwanted or (tombstones_go and columns.values[position] is None)
            self._newest[key] = _Newest(offset, is_there, may_go, offset in pinned)

    def _follow_fewer(self) -> None:
        """Halve the sample of keys whose compaction is being verified, to bound memory use."""
        self._share *= 2
        chosen, share = self._dice % self._share, self._share
        self._newest = {key: each for key, each in self._newest.items() if hash(key) % share == chosen}


def _positions(row: BatchRow, columns: BatchColumns, found: Batch | None) -> Collection[int]:
    """Return the positions of the records that a rewrite kept. Raises RewriteMismatch if one changed."""
    if found is None:
        return ()
    kept = decode_checked_batch(found[0].header(), found[1])
    position_of = {delta: position for position, delta in enumerate(columns.offset_deltas)}
    try:
        positions = [position_of[delta] for delta in kept.offset_deltas]
    except KeyError as error:
        raise RewriteMismatch(
            f"the rewritten batch at offset {row.base_offset} has an extra record at offset delta {error}"
        ) from error
    if _columns(kept, range(len(kept))) != _columns(columns, positions):
        raise RewriteMismatch(f"the rewrite changed records of the batch at offset {row.base_offset}")
    return set(positions)


def _columns(columns: BatchColumns, positions: Sequence[int]) -> tuple[object, ...]:
    """Return all fields of the records at `positions`, except their offsets."""
    values, keys, deltas = columns.values, columns.keys, columns.timestamp_deltas
    return (
        [values[each] for each in positions],
        [keys[each] for each in positions] if keys is not None else [None] * len(positions),
        [columns.first_timestamp_ms + (deltas[each] if deltas else 0) for each in positions],
        [columns.headers.get(each, ()) for each in positions] if columns.headers else [()] * len(positions),
        columns.parts,
    )
