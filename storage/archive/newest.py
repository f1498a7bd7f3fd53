"""Finds the newest record of each key of a topic, in bounded memory.

Records are numbered in read order. The hash of each key is stored in one of many buckets, which spill to a
temporary file above a limit. Each bucket is then small enough for a dictionary, and is reduced to one bit per
record.

A hash has 128 bits: among a billion keys, the probability of a collision is 10^-21.
"""

from __future__ import annotations

import os
import struct
import tempfile
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from pathlib import Path
from typing import IO, Final

from quorumlog.proto.batch import BatchColumns

BUCKETS: Final = 1 << 10
MEMORY_BYTES: Final = 64 << 20  # of the buckets, before they go to a file

_NOTE = struct.Struct("<16sQ")  # hash of the key, number of the record
_READ_BYTES: Final = _NOTE.size << 15
# Flags stored with the record's number.
_TOMBSTONE: Final = 1 << 62
_GOES: Final = 1 << 63  # the record is deleted even if it is the newest
_PINNED: Final = 1 << 61  # the record is retained even if it is not


class NewestRecords:
    """Tells whether a record is the newest of its key. First `add` all batches, then call `finish`."""

    def __init__(self, directory: Path, memory_bytes: int = MEMORY_BYTES) -> None:
        """Keep up to `memory_bytes` of key hashes in memory, and spill the rest to a file in `directory`."""
        self.count = 0  # of the records that were added
        self.tombstones = 0  # retained tombstones
        self.tombstones_in = Counter[int]()  # by partition
        self.last_gone: dict[int, int] = {}  # by partition: the number of the last deleted tombstone
        self.outliving: set[int] = set()  # the numbers of pinned records whose key a later tombstone deletes
        self._has_pinned = False
        self._directory = directory
        self._memory_bytes = memory_bytes
        self._buckets = [bytearray() for _ in range(BUCKETS)]
        self._noted = 0  # bytes in the buckets
        self._spilled: IO[bytes] | None = None
        self._pieces: list[list[tuple[int, int]]] = [[] for _ in range(BUCKETS)]  # position and size in it
        self._secret = os.urandom(16)  # spilled sums must not reveal the keys of encrypted records
        self._stays = bytearray()  # a bit for each record
        self._first_numbers: list[int] = []  # of each partition's records

    def add_retained(self, partition: int, count: int) -> None:
        """Like `add`, for a batch without known keys. All its records are retained."""
        for each in range(self._number(partition, count), self.count):
            self._stays[each >> 3] |= 1 << (each & 7)

    def add(
        self,
        partition: int,
        columns: BatchColumns,
        *,
        tombstones_go: bool,
        exempt: int = 0,
        pinned: Iterable[int] = (),
    ) -> None:
        """Record a batch's keys for compaction. The caller must add batches in partition and offset order.

        `tombstones_go` lets compaction delete the batch's tombstones. Its last `exempt` records never count
        as tombstones, so they neither expire nor make another compaction due. The records at the positions
        `pinned` stay readable whatever `kept` says, so their keys' tombstones do not expire.
        """
        if columns.keys is None:
            self.add_retained(partition, len(columns))
            return
        number = self._number(partition, len(columns))
        prefix = blake2b(self._secret + partition.to_bytes(4, "little"), digest_size=16)
        first_exempt = self.count - exempt
        pins = {number + position for position in pinned}
        self._has_pinned |= bool(pins)
        for key, value in zip(columns.keys, columns.values, strict=True):
            if key is None:
                self._stays[number >> 3] |= 1 << (number & 7)
            else:
                sum_ = prefix.copy()
                sum_.update(key)
                digest = sum_.digest()
                is_value = value is not None or number >= first_exempt
                flags = 0 if is_value else _TOMBSTONE | _GOES if tombstones_go else _TOMBSTONE
                if pins and number in pins:
                    flags |= _PINNED
                self._buckets[digest[0] | (digest[1] & 3) << 8] += _NOTE.pack(digest, number | flags)
            number += 1
        self._noted += _NOTE.size * len(columns)
        if self._noted > self._memory_bytes:
            self._spill()

    def _number(self, partition: int, count: int) -> int:
        """Assign numbers to a partition's next `count` records, and return the first."""
        while len(self._first_numbers) <= partition:
            self._first_numbers.append(self.count)
        first, self.count = self.count, self.count + count
        self._stays.extend(bytes((self.count >> 3) + 1 - len(self._stays)))
        return first

    def _spill(self) -> None:
        if self._spilled is None:
            self._spilled = tempfile.TemporaryFile(dir=self._directory)  # noqa: SIM115 (it lives as long as this)
        position = self._spilled.tell()
        for bucket, pieces in zip(self._buckets, self._pieces, strict=True):
            if bucket:
                self._spilled.write(bucket)
                pieces.append((position, len(bucket)))
                position += len(bucket)
                bucket.clear()
        self._noted = 0

    def finish(self) -> None:
        """Find the newest record of each key."""
        for bucket in range(BUCKETS):
            # The buckets are in record order, so the dictionary ends up with the last number of each key.
            newest: dict[bytes, int] = {}
            pins: list[tuple[bytes, int]] = []
            for notes in self._drain(bucket):
                newest.update(_NOTE.iter_unpack(notes))
                if self._has_pinned:
                    pins += [each for each in _NOTE.iter_unpack(notes) if each[1] & _PINNED]
            for digest, noted in pins:
                last = newest[digest] = newest[digest] & ~(_GOES | _PINNED)
                if last & _TOMBSTONE and last & _PINNED - 1 != noted & _PINNED - 1:
                    self.outliving.add(noted & _PINNED - 1)
            for noted in newest.values():
                if noted & _GOES:
                    self._note_gone(noted & _TOMBSTONE - 1)
                    continue
                if noted & _TOMBSTONE:
                    self.tombstones += 1
                    noted ^= _TOMBSTONE
                    self.tombstones_in[bisect_right(self._first_numbers, noted) - 1] += 1
                self._stays[noted >> 3] |= 1 << (noted & 7)
        if self._spilled is not None:
            self._spilled.close()

    def _drain(self, bucket: int) -> Iterator[bytes | bytearray]:
        """Yield and clear a bucket's key hashes, in chunks, since one hot key can make a bucket huge."""
        for position, size in self._pieces[bucket]:
            assert self._spilled is not None
            self._spilled.seek(position)
            for done in range(0, size, _READ_BYTES):
                yield self._spilled.read(min(_READ_BYTES, size - done))
        yield self._buckets[bucket]
        self._buckets[bucket] = bytearray()

    def _note_gone(self, number: int) -> None:
        partition = bisect_right(self._first_numbers, number) - 1
        self.last_gone[partition] = max(number, self.last_gone.get(partition, 0))

    def kept(self, first: int, count: int) -> list[int]:
        """Return the positions that survive compaction in a batch of `count` records.

        `first` is the number of records that were added before that batch.
        """
        data = self._stays[first >> 3 : (first + count + 7) >> 3]
        bits = int.from_bytes(data, "little") >> (first & 7)
        if bits & ((1 << count) - 1) == (1 << count) - 1:
            return list(range(count))
        return [position for position in range(count) if bits >> position & 1]
