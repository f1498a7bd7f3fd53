"""The active segment: the last one of the log, and the only one that is appended to or truncated."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from quorumlog.proto.checksum import Buffer
from quorumlog.storage.disk.procedure import DiskSteps, repeatable
from quorumlog.storage.errors import SyncFailed
from quorumlog.storage.format import FRAME_HEADER_BYTES, STARTS_SEGMENT
from quorumlog.storage.format.frame import BadFrame, Frame, check_link
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.watermark import Watermark
from quorumlog.storage.index import Index
from quorumlog.storage.segment import Segment
from quorumlog.storage.store import Store


class ActiveSegment(Segment):
    """The log's last segment, to which entries are appended.

    - An entry becomes visible to readers only after its bytes are in the file.
    - The file's header records how far the file is durable, never further than an fsync has covered.
    - No entry counts as durable until the previous segment's header records that this segment exists.
    """

    def __init__(
        self,
        directory: Path,
        header: SegmentHeader,
        store: Store,
        index: Index,
        watermark: Watermark,
        last_term: int,
        last_chain: int,
    ) -> None:
        super().__init__(directory, header, store, index)
        self.watermark = watermark
        self.predecessor: ActiveSegment | None = None  # kept until it is durably marked FOLLOWED
        self.last_term = last_term
        self.last_chain = last_chain

    def check(self, frames: Sequence[Frame]) -> None:
        """Assert that `frames` continue the log. The caller must have built or verified them."""
        index, term, chain = self.index.base + self.index.count, self.last_term, self.last_chain
        for frame in frames:
            try:
                check_link(frame, 0, index, chain, term)
            except BadFrame as bad:
                raise AssertionError(f"append: {bad}") from bad
            assert bool(frame.flags & STARTS_SEGMENT) == (index == self.base), (
                f"cannot append entry {index}: STARTS_SEGMENT must be set only on a segment's first entry"
            )
            index, term, chain = index + 1, frame.term, frame.chain

    def append(self, frames: Sequence[Frame]) -> None:
        """Write and index entries in one call. Raises NoSpace with nothing changed, or SyncFailed."""
        self.index.reserve(len(frames))
        buffers: list[Buffer] = []
        size = 0
        for frame in frames:
            buffers.append(frame.header)
            buffers.extend(frame.parts)
            size += frame.size
        position = self.store.append(buffers, size)
        for frame in frames:
            self.index.add(position, frame.size, frame.term)
            position += frame.size
        self.last_term = frames[-1].term
        self.last_chain = frames[-1].chain

    def needs(self, payload_bytes: int, count: int) -> int:
        """Return the file size needed to append `count` entries with `payload_bytes` in total."""
        return self.store.end + payload_bytes + count * FRAME_HEADER_BYTES

    def forget_after(self, index: int, term: int, chain: int) -> None:
        """Drop the entries after `index` from memory. `term` and `chain` are that entry's term and hash."""
        self.index.cut(index - self.base + 1)
        self.last_term, self.last_chain = term, chain

    def cutting(self) -> DiskSteps:
        """Durably truncate the file after the last entry. Raises SyncFailed or OSError.

        The fsynced position in the header is lowered first, so that recovery after a power loss does not take
        the shorter file for corruption.
        """
        end = self.end_of(self.last_index)
        if end < self.watermark.position:
            yield repeatable(partial(self.lower_watermark, end))
        yield repeatable(partial(self.store.cut, end))

    def lower_watermark(self, position: int) -> None:
        """Durably record that the file is fsynced up to `position`, and has no successor."""
        self.watermark.set_both(position)
        self.sync_data()

    def sync_data(self) -> None:
        """Make everything appended durable. Raises SyncFailed, after which nothing may be trusted."""
        try:
            self.store.sync_data()
        except OSError as error:
            raise SyncFailed(f"{self.name}: fdatasync: {error}") from error

    def announce(self) -> None:
        """Durably record in the previous segment that this one follows. Thread-safe. Raises SyncFailed."""
        before = self.predecessor
        if before is not None:
            before.watermark.record()
            before.sync_data()
            self.predecessor = None

    def finish(self) -> None:
        """Cut off unused space, fsync, and write the index. Raises NoSpace, SyncFailed, OSError."""
        self.announce()
        self.store.cut(self.store.end)
        self.index.seal(self.last_chain)
