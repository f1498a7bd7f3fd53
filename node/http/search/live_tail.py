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
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Final

from quorumlog.node.base.decoding import usual_us
from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.http.search.record_json import Json, record_preview
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.call import Call
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.service.authorization import require_readable
from quorumlog.node.service.topic_read import Reads, TopicRead
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchError, decode_batch
from quorumlog.proto.reason import Reason
from quorumlog.storage.catalogue.located import Located

MAX_TAILS: Final = 8  # per node
MAX_PARTITIONS: Final = 16  # per tail: each needs its own reads
EVENT_RECORDS: Final = 50
PACE_S: Final = 0.5
LIFE_S: Final = 600.0  # the browser then reconnects, and resumes after its last record
SILENCE_S: Final = 15.0  # between keepalive comments, because proxies close idle connections
_READ_BYTES: Final = 256 * 1024
_BATCH_BYTES: Final = 1024 * 1024  # a larger batch, compressed or not, is shown only as a note


class LiveTails:
    """Streams the newest records of topics to the status page, as server-sent events."""

    def __init__(self, raft_group: RaftGroup, reads: Reads) -> None:
        self._reads = reads
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._machine = raft_group.machine
        self._count = 0
        self._stopping = False

    def stop(self) -> None:
        """End all of the status page's live record streams."""
        self._stopping = True
        self._reads.wake()

    def open(
        self, places: Sequence[TopicPartition], last: int, resume: str | None, call: Call
    ) -> AsyncIterator[bytes]:
        """Return the event stream, starting with the `last` newest records. Raises Refusal.

        `places` are one partition or all. `resume` is the id of the last event that the browser received.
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
        read = TopicRead(self._reads, call, places[0], positions[0])
        if len(places) > 1:
            read.cover_topic(positions)
        read.check_listener = partial(self._check, call, read.topic)
        return self._events(read)

    def _check(self, call: Call, topic: Topic) -> None:
        if self._stopping:
            raise shutting_down()
        require_readable(call.caller, self._machine, topic.name)

    async def _events(self, read: TopicRead) -> AsyncIterator[bytes]:
        self._count += 1
        deadline = asyncio.get_running_loop().time() + LIFE_S
        partitions = len(read.topic.partitions)
        try:
            yield b"retry: 2000\n\n"
            while asyncio.get_running_loop().time() < deadline:
                has_records = await read.wait_for_records(SILENCE_S)
                if len(read.topic.partitions) > partitions:
                    return  # the browser reconnects, and gets the new ones
                if not has_records:
                    yield b":\n\n"
                    continue
                await read.quota.wait()
                records, skipped = await self._next(read)
                read.authorize()
                read.check_running()
                if records:
                    positions = list(read.offsets.values())
                    yield _event("records", {"records": records, "skipped": skipped}, positions)
                await asyncio.sleep(PACE_S if records else 0)
        except Exception as error:  # noqa: BLE001 - the boundary: errors.py knows each, or logs it
            refused = refused_for(error)
            if refused.reason is not Reason.SHUTTING_DOWN:  # after a refusal, the page does not reconnect
                yield _event("refused", {"reason": refused.reason.value, "message": refused.message}, ())
        finally:
            self._count -= 1

    async def _next(self, read: TopicRead) -> tuple[list[Json], int]:
        """Read each partition's newest records for display. Also return how many older ones were skipped."""
        by_partition: list[list[Json]] = []
        skipped = 0
        share = max(1, EVENT_RECORDS // len(read.offsets))
        for number in read.unread():
            self._reader.check_topic(read.topic)
            place = read.place(number)
            first = max(read.offsets[number], read.end_of(number) - share, await self._reader.earliest(place))
            skipped += first - read.offsets[number]
            read.offsets[number] = first
            found, read.offsets[number] = await self._read(read, place, share)
            by_partition.append(found)
        # Merge by timestamp, but keep each partition's order even if its timestamps decrease.
        return list(heapq.merge(*by_partition, key=lambda record: record["time_ms"])), skipped

    async def _read(self, read: TopicRead, place: TopicPartition, count: int) -> tuple[list[Json], int]:
        first = read.offsets[place.number]
        notes: list[Json] = []

        def on_lost(_place: TopicPartition, lost: range) -> None:
            notes.append(
                _note(place.number, first, place.topic.created_ms, f"{place.describe(lost)} are lost")
            )

        selected = await read.select(place.number, _READ_BYTES, on_lost=on_lost)
        if not selected.located:
            return notes, selected.gap_end or first
        oldest = selected.located[0]
        if oldest[1].body_size > _BATCH_BYTES:
            return [_unread(place, oldest)], oldest[1].next_offset
        read.quota.owe(selected.size)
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
