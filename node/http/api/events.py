"""Follows a topic's partitions as server-sent events.

    id: CURSOR
    data: {"partition":2,"offset":11,...}

This only formats the pages of a Records read. A stream holds one page at a time, and streams at the same
position share it: see audience.py.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import replace
from itertools import groupby
from operator import attrgetter
from typing import Final

from quorumlog.node.http.api.audience import Audience, Events
from quorumlog.node.http.api.call import JsonCall, work_us
from quorumlog.node.http.api.errors import RETRY_CODES, code_of, error_json, invalid
from quorumlog.node.http.api.exchange import Exchange, body_chunks
from quorumlog.node.http.api.responses import add_record
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.records.consume import check_streamable
from quorumlog.node.service.records.cursor import Cursor
from quorumlog.node.service.records.start import start_read
from quorumlog.node.service.services import Services
from quorumlog.node.service.topic_read import TopicRead
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

MEDIA_TYPE: Final = "text/event-stream"
PARTITIONS_MAX: Final = 256  # an id then fits the 8 KiB that proxies allow for a header
_HEARTBEAT_S: Final = 5.0  # well within the idle timeouts of proxies
_HEARTBEAT_S_MIN: Final = 1.0  # each has an id of up to 5 kB, which no quota counts
_IDS_BYTES: Final = 64 * 1024  # of one page's events
_OFFSETS_PER_US: Final = 8  # to format an id
_RETRY: Final = b"retry: 500\n"  # in milliseconds: about one election


class EventCall(JsonCall):
    """A call whose refusals suit EventSource, which never reconnects after a status other than 200."""

    async def begin(self) -> None:
        await self.begin_stream(MEDIA_TYPE)
        await self.exchange.write(_RETRY)

    async def refuse(self, refused: Refused) -> None:
        code = code_of(refused.reason)
        # Without an empty line, at which a client that has received no id here would forget its last one.
        last = b": %b\n" % error_json(refused)
        if self.exchange.has_begun:
            if code not in RETRY_CODES:
                last = b"event: refused\ndata: %b\n\n" % error_json(refused)
        elif code in RETRY_CODES or code >= 500:  # another node may serve it
            await self.begin()
        else:
            await super().refuse(refused)
            return
        await self._end_with(last)

    async def _end_with(self, error: bytes) -> None:
        await self.exchange.write(error, is_last=True)


class FiniteEventCall(EventCall):
    """An event stream with `until_end`, whose refusal must not look like its end."""

    async def _end_with(self, error: bytes) -> None:
        await self.cut_short(error)


class EventStreams:
    """Serves the event streams of one listener."""

    def __init__(self, raft_group: RaftGroup, services: Services, check_serving: Callable[[], None]) -> None:
        self._raft_group = raft_group
        self._reads = services.reads
        self._pager = services.record_reads.pager
        self._check_serving = check_serving
        self._waiting: dict[Hashable, Audience] = {}  # by the rules and the position of its stream

    async def follow(self, raw: bytes, call: EventCall) -> None:
        """Handle a ConsumeRecordsRequest, until its end, a refusal, or the client leaves."""
        request = ConsumeRecordsRequest()
        request.ParseFromString(raw)
        read = await self._open(request, call)
        first = _event(b"position", self._id(read))
        await call.begin()
        await call.exchange.write(first)
        heartbeat_s = min(max(request.max_wait_ms / 1000 or _HEARTBEAT_S, _HEARTBEAT_S_MIN), _HEARTBEAT_S)
        # Streams with the same rules get the same events from the same position.
        rules = (
            call.encoding,
            heartbeat_s,
            request.max_records,
            read.consistency.require_current,
            read.is_strict,
        )
        may_share = call.exchange.is_chunked and not request.until_end
        audience, is_small = Audience(), True
        try:
            while not (request.until_end and read.is_caught_up):
                place = None
                is_ready = call.exchange.is_drained and not (read.unbegun or read.quota.is_exceeded)
                if may_share and is_small and is_ready:
                    scope = read.topic.topic_id, read.partition, read.key, read.began_for_cursor
                    place = rules, scope, *read.offsets.values()
                else:
                    audience.release()
                if (other := self._waiting.get(place)) is not None:
                    is_small = await audience.join(other, read, call.exchange)
                    continue
                is_small = True
                if await self._wait(read, heartbeat_s, audience, place):
                    events = await self._page(read, request.max_records, call)
                else:
                    read.check_idle()
                    events = Events(_event(b"position", self._id(read)))
                await audience.send(events, read.offsets)
                await _write(events.text, call.exchange, audience)
        finally:
            audience.release()
        await call.exchange.write(_event(b"end", self._id(read)))

    async def _wait(self, read: TopicRead, wait_s: float, audience: Audience, place: Hashable) -> bool:
        """Return whether there may be records. Until then, other streams at its `place` can join this one.

        They cannot later, because they would get records that may have been deleted before they asked.
        """
        if place is not None:
            self._waiting[place] = audience
        try:
            if not await read.wait_for_records(wait_s):
                return False
            if read.quota.is_exceeded:  # another call of its client may have used it up
                self._waiting.pop(place, None)
                place = None
                audience.release()
            await read.quota.wait()
            await read.wait_for_turn()
        finally:
            self._waiting.pop(place, None)
        read.check_running()
        return True

    async def _open(self, request: ConsumeRecordsRequest, call: EventCall) -> TopicRead:
        check_streamable(request)
        await self._reads.scheduler.wait(TopicRead)
        self._check_serving()
        read = await start_read(self._reads, request, call, is_stream=True)
        if read.is_reverse:  # a cursor can imply it
            raise invalid("reverse", f"an event stream only goes forwards; read without Accept: {MEDIA_TYPE}")
        read.check_listener = self._check_serving
        return read

    def _id(self, read: TopicRead) -> Cursor:
        """Return the read's position as an event's id. Raises Refusal if it has too many partitions."""
        if (count := len(read.offsets)) > PARTITIONS_MAX:
            raise invalid(
                "partition",
                f"set it: an event stream follows at most {PARTITIONS_MAX} partitions, not {count}",
            )
        return Cursor.of(self._raft_group.machine.birth_id, read)

    async def _page(self, read: TopicRead, max_records: int, call: EventCall) -> Events:
        """Return the events for the read's next records."""
        unsent = sum(read.end_of(number) - read.offsets[number] for number in read.unread())
        sent, unbegun = dict(read.offsets), frozenset(read.unbegun)
        first = self._id(read)
        id_bytes = len(_event(b"position", first))
        count = min(max_records or _IDS_BYTES, _IDS_BYTES // id_bytes)
        call.framing_bytes = id_bytes * min(unsent, count)
        request = ConsumeRecordsRequest(max_records=count)
        raw = None
        while raw is None:
            raw = await self._pager.finish(read, await self._pager.next(read, request))
        last = self._id(read)
        out = bytearray()
        async with self._raft_group.conversions.reads.permit(work_us(raw)) as permit:
            response = ConsumeRecordsResponse.FromString(raw)
            # With a key, a partition can have several runs of records.
            for number, records in groupby(response.records, attrgetter("partition")):
                unbegun -= {number}
                so_far = replace(last, offsets=list(sent.values()), unbegun=unbegun, began=first.began)
                head = b"id: %b\ndata: " % so_far.template(number)
                await permit.spend(len(sent) // _OFFSETS_PER_US)
                for record in records:
                    sent[number] = record.offset + 1
                    out += head % sent[number]
                    await add_record(out, record, call.encoding, permit)
                    out += b"\n\n"
        # It has passed offsets without a record, or needs a heartbeat while a key index is being built.
        if sent != read.offsets or not out:
            out += _event(b"position", last)
        return Events(out, len(response.records), len(raw))


async def _write(text: bytes | bytearray, exchange: Exchange, audience: Audience) -> None:
    """Send a stream's own events. If its client is slow, its listeners must not wait for that."""
    if audience and exchange.is_drained:
        text = text[exchange.write_now(body_chunks(text)) :]
        exchange.release()
    if text:
        audience.release()
        await exchange.write(text)


def _event(name: bytes, cursor: Cursor) -> bytes:
    """Return an event that only has an id. Some clients ignore an event without data."""
    return b"event: %b\nid: %b\ndata: {}\n\n" % (name, cursor.event_id.encode())
