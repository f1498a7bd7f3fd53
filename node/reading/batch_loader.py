"""Reads selected batches from their files, then checks, decrypts and redacts them.

Every batch is checked against its CRC, so a corrupt one is never sent. Adjacent batches are read in one
system call.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias

from quorumlog.node.base.encryption import Encryption
from quorumlog.node.reading.coalescing import merge_bodies, merge_verified, read_bodies, small_runs
from quorumlog.proto.batch import ENCODING_MERGED, BatchError, decode_checked_batch
from quorumlog.proto.checksum import crc32c_of_bytes
from quorumlog.storage.archive.filtering import filter_batch, within, without
from quorumlog.storage.catalogue.batch_file import BatchFile, check_body, runs
from quorumlog.storage.catalogue.located import Excerpt, Located, LocatedRows
from quorumlog.storage.errors import Corrupt, KeyMissing
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.format.keyring import stored_key_id
from quorumlog.storage.format.offset_index import BatchRow, PackedRows
from quorumlog.storage.log import Log
from quorumlog.storage.segment import file_name

Batches: TypeAlias = list[tuple[BatchRow, bytes]]  # with their bodies: checked, decrypted and redacted
Read: TypeAlias = Callable[[int | BatchFile, int, int], bytes]
ReadBatches: TypeAlias = Callable[[Sequence[Located], Sequence[int], int | None, Read], Batches]


class NotCached(Exception):
    """A read would have to wait for the disk."""


class BatchLoader:
    """Its calls block, and use none of the replicated state, so any thread may make them."""

    def __init__(self, log: Log, encryption: Encryption) -> None:
        self._log = log
        self._encryption = encryption

    def read_batch(self, located: Located) -> tuple[BatchRow, bytes]:
        """Read, check and decrypt one batch, including redacted records."""
        return self.batches([located], (), None, self.read)[0]

    def batches(
        self, selected: Sequence[Located], hidden: Sequence[int], stored_from: int | None, read: Read
    ) -> Batches:
        """Read the selected batches, verify and decrypt them, and drop the redacted offsets in `hidden`.

        Backups pass the offset `stored_from`: the batches then stay encrypted, and start at that offset.
        """
        batches: Batches = []
        for holder, run in runs(selected):
            if isinstance(holder, Excerpt):
                batches += self._excerpt(holder, run[0], hidden, read)
                continue
            start = run[0].position
            data = read(holder, start, run[-1].position + run[-1].body_size - start)
            name = _name_of(holder)
            for row in run:
                body = data[row.position - start : row.position - start + row.body_size]
                self._check(name, row, body)
                if row.flags & ROW_ENCRYPTED and stored_from is None:
                    row, body = self._encryption.keyring.decrypt(row, body)
                if hidden and within(row, hidden):
                    row, body = self._redact(row, body, hidden)
                if stored_from and row.count and row.base_offset < stored_from:
                    # Neither an undecodable batch nor the key of a merged one may fail an offline backup.
                    with suppress(BatchError, KeyMissing if row.encoding == ENCODING_MERGED else BatchError):
                        row, body = self._trim(row, body, stored_from)
                if row.count:
                    batches.append((row, body))
        return batches

    def merged(
        self,
        max_records: int,
        selected: Sequence[Located],
        hidden: Sequence[int],
        stored_from: int | None,
        read: Read,
    ) -> Batches:
        """Like `batches`, but merge each run of small batches."""
        keyring = self._encryption.keyring if stored_from is None else None
        batches: Batches = []
        for holder, rows in LocatedRows.of(selected).by_file:
            for run, is_small in small_runs(rows):
                first, end = run[0].base_offset, run[-1].next_offset
                is_trimmed = first < (stored_from or 0)
                is_redacted = bisect_left(hidden, first) < bisect_left(hidden, end)
                merged = []
                if is_small and not (is_trimmed or is_redacted or isinstance(holder, Excerpt)):
                    merged = merge_bodies(run, read_bodies(run, partial(read, holder)), keyring, max_records)
                batches += merged or self.batches([(holder, row) for row in run], hidden, stored_from, read)
        return batches

    def window(self, base: int, rows: PackedRows, read: Read) -> tuple[PackedRows, list[bytes]]:
        """Read, verify and decrypt batches of any partitions in the segment `base`. None may be redacted."""
        bodies = read_bodies(rows, partial(read, base))
        if list(map(crc32c_of_bytes, bodies)) != rows.column("body_crc"):
            for row, body in zip(rows, bodies, strict=True):
                self._check(_name_of(base), row, body)
        if not rows.packed_column("flags").strip(b"\0"):
            return rows, bodies
        plain = list(map(self._encryption.keyring.decrypt, rows, bodies))
        return PackedRows.of([row for row, _ in plain]), [body for _, body in plain]

    def merged_window(self, rows: PackedRows, bodies: list[bytes], max_records: int) -> Batches:
        """Return one partition's batches from the result of `window`, with each run of small ones merged."""
        batches: Batches = []
        first = 0
        for run, is_small in small_runs(rows):
            own = bodies[first : first + len(run)]
            merged = merge_verified(run, own, max_records) if is_small else []
            batches += merged or zip(run, own, strict=True)
            first += len(run)
        return batches

    def _excerpt(self, excerpt: Excerpt, row: BatchRow, hidden: Sequence[int], read: Read) -> Batches:
        file, index, parts = excerpt
        try:
            row, body = index.read(_name_of(file), row, parts, partial(read, file))
        except Corrupt as corruption:
            self._log.report(corruption)
            raise
        if hidden and within(row, hidden):
            row, body = self._redact(row, body, hidden)
        return [(row, body)] if row.count else []

    def _redact(self, row: BatchRow, body: bytes, hidden: Sequence[int]) -> tuple[BatchRow, bytes]:
        """Return a batch without its redacted records; an encrypted one stays encrypted."""
        keyring, key_id = self._encryption.keyring, stored_key_id(row, body)
        row, body = keyring.decrypt(row, body)
        row, body = filter_batch(row, body, without(row, body, hidden))
        return keyring.encrypt(key_id, row, body)

    def _trim(self, row: BatchRow, body: bytes, first: int) -> tuple[BatchRow, bytes]:
        """Return a batch without its records before an offset; an encrypted one stays encrypted."""
        keyring, key_id = self._encryption.keyring, stored_key_id(row, body)
        row, body = keyring.decrypt(row, body)
        deltas = decode_checked_batch(row.header(), body).offset_deltas
        kept = [position for position, delta in enumerate(deltas) if row.base_offset + delta >= first]
        return keyring.encrypt(key_id, *filter_batch(row, body, kept))

    def read(self, place: int | BatchFile, position: int, size: int) -> bytes:
        """Read from a segment or an archive file. Raises Corrupt or OutOfLog."""
        if isinstance(place, int):
            return self._log.read_body(place, position, size)
        return place.read(position, size)

    def read_cached(self, place: int | BatchFile, position: int, size: int) -> bytes:
        """Read file bytes from the page cache only. Raises NotCached if they are not there, or Corrupt."""
        if isinstance(place, int):
            data = self._log.read_cached(place, position, size)
        else:
            data = place.read_cached(position, size)
        if data is None:
            raise NotCached
        return data

    def _check(self, name: str, row: BatchRow, body: bytes) -> None:
        try:
            check_body(name, row, body)
        except Corrupt as corruption:
            self._log.report(corruption)
            raise


def _name_of(place: int | BatchFile) -> str:
    return file_name(place, "log") if isinstance(place, int) else place.name
