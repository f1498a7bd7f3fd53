"""KeyFile: a part of a topic's key index, sorted by hash, in an immutable and memory-mapped file.

    | entries, 512 a block | spans      | each block's first entry | each block's crc32c | footer | crc32c |
    | u64 each             | 2 u64 each | u64 each                 | u32 each            | 68 B   | u32    |

An entry is `hash << 32 | ordinal`. The *ordinal* is the number of the entry's position among all that the
spans cover, so a hash's entries are ordered by partition and offset. The last checksum covers everything
after the entries.

The name is `TOPIC-NUMBER-ERASED.keys`. ERASED is `Origin.erased_through`, so a redaction that does not
concern a file only renames it. A file is never synced: it is verified when it is read, and can be rebuilt.
"""

from __future__ import annotations

import re
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Final, NamedTuple

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.disk.files import File, FileSystem, read_exactly, write_all
from quorumlog.storage.disk.loader import Loader
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import SUM
from quorumlog.storage.keys.part import UNREADABLE, Origin
from quorumlog.storage.keys.spans import Spans

ORDINAL_BITS: Final = 32
ORDINAL_MASK: Final = (1 << ORDINAL_BITS) - 1
ENTRY_BYTES: Final = 8
NAME: Final = re.compile(r"([0-9]+)-([0-9]+)-([0-9]+)\.keys")
OPEN_FILES: Final = 128  # each holds a map, two descriptors, and 12 bytes for each of its blocks
_BLOCK_ENTRIES: Final = 512  # one page
_BLOCK_BYTES: Final = _BLOCK_ENTRIES * ENTRY_BYTES
_MAGIC: Final = b"QLKEYS01"
# Magic, cluster id, key id, first and last Raft index, term, entries, spans, whether a batch is unreadable.
_FOOTER: Final = struct.Struct("<8s16sIQQQQII")


class Owner(NamedTuple):
    """What ties a file to one log, beside its topic's id."""

    cluster_id: bytes
    key_id: int  # of the encryption key that the hashes are keyed with; 0: none
    term: int  # of the entry `Origin.last_index`, which a log without fsync can lose and replace


class Ordinals:
    """Numbers the positions of some spans from 0."""

    def __init__(self, spans: Spans) -> None:
        self._bounds = array("Q", spans.bounds)
        self.firsts = array("Q", accumulate(map(len, spans), initial=0))  # of each span, and the end

    def of(self, position: int) -> int:
        """Return the number of covered positions before this one."""
        number, is_inside = divmod(bisect_right(self._bounds, position), 2)
        return self.firsts[number] + (position - self._bounds[2 * number] if is_inside else 0)

    def position(self, entry: int) -> int:
        number = bisect_right(self.firsts, ordinal := entry & ORDINAL_MASK) - 1
        return self._bounds[2 * number] + ordinal - self.firsts[number]


class KeyDirectory:
    """The directory of a node's key files, and those that are open. Only the event loop uses the latter."""

    def __init__(self, files: FileSystem, path: Path, loader: Loader) -> None:
        self.files = files
        self.path = path
        self.loader = loader
        self.opened: OrderedDict[KeyFile, _Mapped] = OrderedDict()  # the least recently used comes first


class KeyFile:
    """A file's description. It opens the file on demand. Its reads raise Corrupt."""

    def __init__(self, directory: KeyDirectory, name: str) -> None:
        """Read and verify the end of a file whose name matches NAME. This blocks."""
        mapped = _Mapped(directory, name)
        _, cluster_id, key_id, first, last, term, self.count, _, has_unreadable = mapped.footer
        self.name = name
        self.topic_id, self.number, erased_through = map(int, name.removesuffix(".keys").split("-"))
        self.origin = Origin(first, last, erased_through)
        self.owner = Owner(cluster_id, key_id, term)
        self.has_unreadable = bool(has_unreadable)
        self.spans = Spans()
        self.spans.bounds = mapped.bounds.tolist()
        self.ordinals = Ordinals(self.spans)
        self._directory = directory
        self._sum = mapped.sum

    def between(self, hashed: int, span: range, limit: int, *, reverse: bool = False) -> Sequence[int]:
        """See Part. On the event loop, call it through the directory's loader."""
        base, ordinals = hashed << ORDINAL_BITS, self.ordinals
        low, high = base + ordinals.of(span.start), base + ordinals.of(span.stop)
        if low == high:
            return ()
        mapped = self._mapped()
        numbers = range(max(0, bisect_right(mapped.firsts, low) - 1), bisect_left(mapped.firsts, high))
        found: list[int] = []
        for number in reversed(numbers) if reverse else numbers:
            block, left = mapped.block(number), limit - len(found)
            first, end = bisect_left(block, low), bisect_left(block, high)
            if reverse:
                found[:0] = block[max(first, end - left) : end]
            else:
                found += block[first : min(end, first + left)]
            if len(found) >= limit:
                break
        return list(map(ordinals.position, found))

    def blocks(self) -> Iterator[Sequence[int]]:
        """Yield all entries, a block at a time. This blocks, and any thread may call it."""
        mapped = self._open()
        return map(mapped.read_block, range(len(mapped.firsts)))

    def _mapped(self) -> _Mapped:
        directory, opened = self._directory, self._directory.opened
        if (mapped := opened.get(self)) is not None:
            opened.move_to_end(self)
            return mapped
        mapped = opened[self] = directory.loader.load(("keys", self.name), self._open)
        while len(opened) > directory.files.cache_limit(OPEN_FILES):
            opened.popitem(last=False)
        return mapped

    def _open(self) -> _Mapped:
        mapped = _Mapped(self._directory, self.name)
        if mapped.sum != self._sum:
            raise Corrupt(self.name, 0, None, "the file was replaced")
        return mapped


class _Mapped:
    """An open file. A page is first loaded with a system call, because a page fault would hold the GIL."""

    def __init__(self, directory: KeyDirectory, name: str) -> None:
        self._name = name
        self._loader = directory.loader
        try:
            self._file = directory.files.open(directory.path / name, writable=False)
            size = self._file.size()
            self._read_trailer(size)
            self._map = self._file.map(size)
        except OSError as error:
            raise Corrupt(name, 0, None, f"cannot be read: {error}") from error
        self._last: tuple[int, Sequence[int]] = -1, ()  # a search needs one block several times

    def _read_trailer(self, size: int) -> None:
        end = size - _FOOTER.size - SUM.size
        tail = read_exactly(self._file, self._name, max(0, end), _FOOTER.size + SUM.size)
        self.footer = _FOOTER.unpack_from(tail)
        magic, *_, count, span_count, _ = self.footer
        self._end, blocks = count * ENTRY_BYTES, -(-count // _BLOCK_ENTRIES)
        firsts_at = 16 * span_count
        sums_at = firsts_at + ENTRY_BYTES * blocks
        if magic != _MAGIC or self._end + sums_at + SUM.size * blocks != end:
            raise Corrupt(self._name, end, None, "the footer does not describe this file")
        data = read_exactly(self._file, self._name, self._end, end - self._end)
        (self.sum,) = SUM.unpack_from(tail, _FOOTER.size)
        if self.sum != masked(crc32c(data + tail[: _FOOTER.size])):
            raise Corrupt(self._name, end, None, "invalid crc")
        self.bounds = array("Q", data[:firsts_at])
        self.firsts = array("Q", data[firsts_at:sums_at])
        self._sums = array("I", data[sums_at:])

    def block(self, number: int) -> Sequence[int]:
        """Return a verified block, without waiting for the disk."""
        if self._last[0] != number:
            start, size = self._extent(number)
            if self._file.pread_cached(size, start) is None:
                block = self._loader.load(("keys", self._name, number), partial(self.read_block, number))
            else:
                block = self._verified(number, bytes(self._map[start : start + size]))
            self._last = number, block
        return self._last[1]

    def read_block(self, number: int) -> Sequence[int]:
        return self._verified(number, read_exactly(self._file, self._name, *self._extent(number)))

    def _extent(self, number: int) -> tuple[int, int]:
        start = number * _BLOCK_BYTES
        return start, min(_BLOCK_BYTES, self._end - start)

    def _verified(self, number: int, data: bytes) -> Sequence[int]:
        if crc32c(data) != self._sums[number]:
            raise Corrupt(self._name, number * _BLOCK_BYTES, None, "invalid crc")
        return memoryview(data).cast("Q")


def file_name(topic_id: int, number: int, erased_through: int) -> str:
    return f"{topic_id}-{number}-{erased_through}.keys"


def write_in_steps(
    file: File, entries: Iterable[Sequence[int]], spans: Spans, origin: Origin, owner: Owner
) -> Iterator[int]:
    """Write ascending entries to an empty file, and yield the size of each piece. Raises OSError."""
    assert spans.size <= ORDINAL_MASK, f"too many positions for one file: {spans.size}"
    firsts, sums, waiting = array("Q"), array("I"), array("Q")
    count = last = 0

    def write(end: int) -> None:
        data = waiting[:end].tobytes()
        write_all(file, data, len(firsts) * _BLOCK_BYTES)
        firsts.extend(waiting[:end:_BLOCK_ENTRIES])
        sums.extend([crc32c(data[at : at + _BLOCK_BYTES]) for at in range(0, len(data), _BLOCK_BYTES)])
        del waiting[:end]

    for piece in entries:
        waiting += array("Q", piece)
        count, last = count + len(piece), piece[-1] if piece else last
        write(len(waiting) - len(waiting) % _BLOCK_ENTRIES)
        yield len(piece)
    write(len(waiting))
    indexes, has_unreadable = origin[:2], last >> ORDINAL_BITS == UNREADABLE
    footer = _FOOTER.pack(_MAGIC, *owner[:2], *indexes, owner.term, count, len(spans), has_unreadable)
    trailer = b"".join((array("Q", spans.bounds), firsts, sums, footer))
    write_all(file, trailer + SUM.pack(masked(crc32c(trailer))), count * ENTRY_BYTES)
