"""The live tail of a topic: its newest records as JSON, in server-sent events.

The cost per viewer is bounded, however fast the topic grows: one event every PACE_S, with previews of at most
EVENT_RECORDS records. Other records are counted as skipped, and never read. Only small batches are decoded,
in a thread.

    event: records    data: {"records": [...], "skipped": 0}    id: the offsets to resume from
    event: refused    data: {"reason": ..., "message": ...}     ends the stream
"""

from __future__ import annotations

import asyncio
import heapq
import json
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Final

from quorumlog.node.base.decoding import usual_us
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.http.records.record_json import Json, record_preview
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, TopicPartition
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchError, decode_batch
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn
from quorumlog.storage.catalogue.located import Located

MAX_TAILS: Final = 8  # per node
MAX_PARTITIONS: Final = 16  # per tail: each needs its own task and reads
EVENT_RECORDS: Final = 50
PACE_S: Final = 0.5
LIFE_S: Final = 600.0  # the browser then reconnects, and resumes after its last record
SILENCE_S: Final = 15.0  # between keepalive comments, because proxies close idle connections
_READ_BYTES: Final = 256 * 1024
_BATCH_BYTES: Final = 1024 * 1024  # a larger batch, compressed or not, is shown only as a note


class LiveTails:
    """Streams the newest records of topics to the status page, as server-sent events."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._tails = raft_group.tails
        self._count = 0
        self._stopping = False

    def stop(self) -> None:
        """Tell all of the status page's live record streams to end when they next wake up."""
        self._stopping = True

    def open(
        self, places: Sequence[TopicPartition], last: int, resume: str | None, check: Callable[[], None]
    ) -> AsyncIterator[bytes]:
        """Return the event stream, starting with the `last` newest records. Raises Refusal.

        `resume` is the id of the last event that the browser received. `check` raises Refusal once the viewer
        has lost access.
        """
        if len(places) > MAX_PARTITIONS:
            problem = f"the topic has more than {MAX_PARTITIONS} partitions; select one"
            raise Refusal(Reason.BAD_REQUEST, problem)
        if self._count >= MAX_TAILS:
            raise Refusal(Reason.BUSY, f"too many browsers ({self._count}) are following topics on this node")
        each = -(-last // len(places))
        positions = [
            max(place.partition.start_offset, place.partition.stable_offset - each) for place in places
        ]
        for number, offset in _resumed(resume, len(places)):
            place = places[number]
            if place.partition.start_offset <= offset <= place.partition.next_offset:
                positions[number] = offset
        return self._events(places, positions, check)

    async def _events(
        self, places: Sequence[TopicPartition], positions: list[int], check: Callable[[], None]
    ) -> AsyncIterator[bytes]:
        self._count += 1
        deadline = asyncio.get_running_loop().time() + LIFE_S
        partitions = len(places[0].topic.partitions)
        try:
            yield b"retry: 2000\n\n"
            while not self._stopping and asyncio.get_running_loop().time() < deadline:
                check()
                if len(places[0].topic.partitions) > partitions:
                    return  # the browser reconnects, and gets the new ones
                records, skipped = await self._next(places, positions)
                if records:
                    yield _event("records", {"records": records, "skipped": skipped}, positions)
                    await asyncio.sleep(PACE_S)
                elif not await self._changed(places, positions):
                    yield b":\n\n"
        except Exception as error:  # noqa: BLE001 - the boundary: errors.py knows each, or logs it
            refused = refused_for(error)
            yield _event("refused", {"reason": refused.reason.value, "message": refused.message}, ())
        finally:
            self._count -= 1

    async def _changed(self, places: Sequence[TopicPartition], positions: Sequence[int]) -> bool:
        """Wait for one of the partitions to grow. Return False after SILENCE_S."""
        waiting = [spawn(self._tails.wait(place.key, SILENCE_S)) for place in places]
        try:
            await asyncio.sleep(0)  # let all tasks start waiting, so that no append is missed
            if any(place.partition.stable_offset > at for place, at in zip(places, positions, strict=True)):
                return True
            done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in waiting:
                task.cancel()
        return any(task.result() for task in done)

    async def _next(self, places: Sequence[TopicPartition], positions: list[int]) -> tuple[list[Json], int]:
        """Read each partition's newest records for display. Also return how many older ones were skipped."""
        by_partition: list[list[Json]] = []
        skipped = 0
        share = max(1, EVENT_RECORDS // len(places))
        for number, place in enumerate(places):
            self._reader.check_topic(place.topic)
            end = place.partition.stable_offset
            first = max(positions[number], end - share)
            if first >= end:
                continue
            first = max(first, await self._reader.earliest(place))
            skipped += first - positions[number]
            found, positions[number] = await self._read(place, first, share)
            by_partition.append(found)
        # Merge by timestamp, but keep each partition's order even if its timestamps decrease.
        return list(heapq.merge(*by_partition, key=lambda record: record["time_ms"])), skipped

    async def _read(self, place: TopicPartition, first: int, count: int) -> tuple[list[Json], int]:
        notes: list[Json] = []

        def on_lost(_place: TopicPartition, lost: range) -> None:
            notes.append(
                _note(place.number, first, place.topic.created_ms, f"{place.describe(lost)} are lost")
            )

        selected = await self._reader.select(place, first, _READ_BYTES, Isolation.COMMITTED, on_lost=on_lost)
        if not selected.located:
            return notes, selected.gap_end or first
        oldest = selected.located[0]
        if oldest[1].body_size > _BATCH_BYTES:
            return [_unread(place, oldest)], oldest[1].next_offset
        message = await self._encoder.message(selected)
        work_us = usual_us(selected.records, selected.body_bytes)
        async with self._encoder.conversions.reads.permit(work_us) as permit:
            decode = partial(_decoded, place.number, message, first, count)
            records, next_offset = await permit.run_in_thread(decode, work_us)
        if len(records) < count:
            next_offset = selected.next_offset  # past redacted ones
        return notes + records, next_offset


def _decoded(partition: int, message: bytes, first: int, count: int) -> tuple[list[Json], int]:
    records: list[Json] = []
    next_offset = first
    for batch in service_pb2.FetchResponse.FromString(message).batches:
        if len(records) >= count:
            break
        base, header = batch.base_offset, batch.header
        try:
            columns = decode_batch(header, batch.body, max_batch_bytes=_BATCH_BYTES)
        except BatchError as error:
            note = f"{header.count} records cannot be shown: {error}"
            records.append(_note(partition, base, batch.append_time_ms, note))
            next_offset = base + header.span
            continue
        offsets = [base + delta for delta in columns.offset_deltas]
        for position, offset in enumerate(offsets):
            if offset >= first and len(records) < count:
                records.append(record_preview(partition, offset, columns.record(position)))
                next_offset = offset + 1
        if next_offset > offsets[-1]:
            next_offset = base + header.span
    return records, next_offset


def _unread(place: TopicPartition, located: Located) -> Json:
    row = located[1]
    note = f"a batch of {row.count} records and {row.body_size} bytes is too large to show here"
    return _note(place.number, row.base_offset, row.append_time_ms, note)


def _note(partition: int, offset: int, time_ms: int, note: str) -> Json:
    return {"partition": partition, "offset": offset, "time_ms": time_ms, "note": note}


def _event(name: str, data: Json, positions: Sequence[int]) -> bytes:
    lines = [f"event: {name}", f"data: {json.dumps(data)}"]
    if positions:
        lines.append(f"id: {','.join(map(str, positions))}")
    return ("\n".join(lines) + "\n\n").encode()


def _resumed(event_id: str | None, count: int) -> list[tuple[int, int]]:
    """Parse a server-sent event's id into the partitions and offsets to resume from; none if malformed."""
    offsets = (event_id or "").split(",")
    if len(offsets) != count or not all(offset.isdecimal() for offset in offsets):
        return []
    return [(number, int(offset)) for number, offset in enumerate(offsets)]
