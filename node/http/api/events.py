"""Follows a topic's partitions as server-sent events.

    id: CLUSTER.TOPIC.all.7-0-12      the ids of both, `all` or one partition, and the next offset of each
    data: {"partition":2,"offset":11,...}

One task reads the partitions in turn, so a stream holds one page at a time however many there are.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.http.api.call import JsonCall, work_us
from quorumlog.node.http.api.errors import RETRY_CODES, code_of, error_json, invalid
from quorumlog.node.http.api.responses import add_record
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import why_no_reads
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.authorization import require_topic
from quorumlog.node.service.services import Services
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

MEDIA_TYPE: Final = "text/event-stream"
PARTITIONS_MAX: Final = 256  # an id then fits the 8 KiB that proxies allow for a header
EVENT_ID: Final = re.compile(
    r"([0-9a-f]{32}|)\.([1-9][0-9]{0,18})\.(all|[0-9]+)\.([0-9]{1,19}(?:-[0-9]{1,19})*)"
)
_HEARTBEAT_S: Final = 5.0  # well within the idle timeouts of proxies
_CHECK_S: Final = 1.0  # an idle stream notices new partitions and a revoked grant within this time
_IDS_BYTES: Final = 64 * 1024  # of one page's events
_HEADERS: Final = (b"content-type", MEDIA_TYPE.encode()), (b"x-accel-buffering", b"no")
_RETRY: Final = b"retry: 500\n"  # in milliseconds: about one election


class EventCall(JsonCall):
    """A call whose refusals suit EventSource, which never reconnects after a status other than 200."""

    async def begin(self) -> None:
        await self.exchange.begin(200, _HEADERS)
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
        await self.exchange.write(last, is_last=True)


class EventStream:
    """The positions of one stream. `partition` is None if it follows all."""

    _place: TopicPartition  # one of its partitions; set by `_open`
    _id_prefix: bytes

    def __init__(
        self,
        raft_group: RaftGroup,
        services: Services,
        check_serving: Callable[[], None],
        partition: int | None,
    ) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._services = services
        self._check_serving = check_serving
        self._partition = partition
        self._scope = "all" if partition is None else str(partition)
        self._request = ConsumeRecordsRequest()
        self._offsets: dict[int, int] = {}  # by ascending partition

    async def follow(self, raw: bytes, call: EventCall) -> None:
        """Handle a ConsumeRecordsRequest, until it is refused or the client leaves."""
        self._request.ParseFromString(raw)
        await self._wait_for_turn()
        await self._open(call)
        await call.begin()
        await call.exchange.write(self._position_event())
        while True:
            for number in await self._wait_for_records(call):
                await self._wait_for_turn()
                await self._send_page(number, call)

    async def _wait_for_turn(self) -> None:
        """Queue like a request, because hundreds of streams may have work at once."""
        await self._services.runner.scheduler.wait(EventStream)
        self._check_serving()

    async def _open(self, call: EventCall) -> None:
        """Find where each partition starts. The request's consistency applies to the first lookup."""
        request = self._request
        resumed = self._resumed(call.exchange.header(b"last-event-id"))
        if resumed:
            request.partition = max(resumed)  # a node that does not know it yet catches up
            request.offset = resumed[request.partition]
        self._place, _ = await self._services.record_reads.locate(request, call)
        request.topic_id = self._place.topic.topic_id
        request.after[:] = [token_at(self._machine, self._machine.applied_index)]
        self._id_prefix = f"{self._machine.birth_id.hex()}.{request.topic_id}.{self._scope}.".encode()
        numbers = self._partitions()
        if request.offset and len(numbers) > 1 and not resumed:
            raise invalid("offset", f"set `partition` too, because the topic has {len(numbers)} partitions")
        for number in numbers:
            if resumed.get(number) == self._place.topic.partitions[number].next_offset:
                self._offsets[number] = resumed[number]  # the usual case when many clients fail over at once
                continue
            await self._wait_for_turn()
            request.partition = number
            if resumed:
                request.offset = resumed.get(number, 0)
            _, self._offsets[number] = await self._services.record_reads.locate(request, call)

    def _resumed(self, event_id: str) -> dict[int, int]:
        """Return the offsets in an id, and bind the request to its topic."""
        if not event_id:
            return {}
        match = EVENT_ID.fullmatch(event_id)
        if match is None or match[3] != self._scope or (self._partition is not None and "-" in match[4]):
            raise invalid(
                "Last-Event-ID", "expected the id of an event from a stream with the same `partition`"
            )
        if problem := why_no_reads(self._raft_group.consensus):  # such a node must not refuse the id for good
            raise Refusal(Reason.NOT_CONFIRMED, problem)
        cluster_id, topic_id, _, offsets = match.groups()
        self._services.runner.admit(
            None, bytes.fromhex(cluster_id) or None, method=Method.RECORDS_CONSUME_STREAM
        )
        self._request.topic_id = int(topic_id)
        return dict(enumerate(map(int, offsets.split("-")), self._partition or 0))

    def _partitions(self) -> range:
        if self._partition is not None:
            return range(self._partition, self._partition + 1)
        count = len(self._place.topic.partitions)
        if count > PARTITIONS_MAX:
            raise invalid(
                "partition", f"set it: a stream follows at most {PARTITIONS_MAX} partitions, not {count}"
            )
        return range(count)

    async def _wait_for_records(self, call: EventCall) -> list[int]:
        """Return the partitions with unsent records, or none after a heartbeat."""
        request = self._request
        clock = asyncio.get_running_loop().time
        until_s = clock() + (min(request.max_wait_ms / 1000, _HEARTBEAT_S) or _HEARTBEAT_S)
        while (left_s := until_s - clock()) > 0:
            self._check_serving()
            require_topic(call.caller, self._machine, request.topic)
            self._place = self._raft_group.reader.place(request.topic, self._place.number, request.topic_id)
            for number in self._partitions()[len(self._offsets) :]:
                self._offsets[number] = 0
            partitions = self._place.topic.partitions
            if due := [
                each for each, offset in self._offsets.items() if offset < partitions[each].stable_offset
            ]:
                return due
            if not request.allow_stale:
                self._services.fetch.check_idle_stream()
            keys = [(request.topic_id, number) for number in self._offsets]
            await self._raft_group.tails.watch(keys, min(left_s, _CHECK_S))
        self._services.fetch.check_idle_stream()
        await call.exchange.write(b": heartbeat\n\n")
        return []

    async def _send_page(self, number: int, call: EventCall) -> None:
        id_bytes = len(self._position_event())
        request = ConsumeRecordsRequest()
        request.CopyFrom(self._request)
        request.partition = number
        request.offset = self._offsets[number]
        request.max_records = min(request.max_records or _IDS_BYTES, _IDS_BYTES // id_bytes)
        unsent = self._place.topic.partitions[number].stable_offset - request.offset
        call.framing_bytes = id_bytes * min(unsent, request.max_records)
        raw = await self._services.record_reads.read(request, call)
        events = await self._events(number, raw, call)
        del raw  # a slow reader holds only the bytes that the response budget counts
        await call.exchange.write(events)

    async def _events(self, number: int, raw: bytes, call: EventCall) -> bytearray:
        """Convert a page, and advance its partition."""
        offsets = self._offsets
        out = bytearray()
        async with self._raft_group.conversions.reads.permit(work_us(raw)) as permit:
            response = ConsumeRecordsResponse.FromString(raw)
            before = b"".join(b"%d-" % offsets[each] for each in offsets if each < number)
            after = b"".join(b"-%d" % offsets[each] for each in offsets if each > number)
            for record in response.records:
                offsets[number] = record.offset + 1
                out += b"id: %b%b%d%b\ndata: " % (self._id_prefix, before, offsets[number], after)
                await add_record(out, record, call.encoding, permit)
                out += b"\n\n"
        if offsets[number] != response.next_offset:  # it has passed offsets without a record
            offsets[number] = response.next_offset
            out += self._position_event()
        return out

    def _position_event(self) -> bytes:
        """Return an event that only sets the id. Some clients ignore an event without data."""
        offsets = b"-".join(b"%d" % offset for offset in self._offsets.values())
        return b"event: position\nid: %b%b\ndata: {}\n\n" % (self._id_prefix, offsets)
