"""HTTP endpoints for records."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.http import query
from quorumlog.node.http.app import Handler
from quorumlog.node.http.search.key_cursor import through_index
from quorumlog.node.http.search.live_tail import EVENT_RECORDS, LiveTails
from quorumlog.node.http.search.record_filter import RecordFilter
from quorumlog.node.http.search.record_json import record_detail, record_preview
from quorumlog.node.http.search.scan import PartitionCursor, Scan
from quorumlog.node.http.viewers import HttpCall
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.throttle import ASKING
from quorumlog.node.service.authorization import require_readable
from quorumlog.node.service.services import Services
from quorumlog.proto import service_pb2
from quorumlog.proto.reason import Reason

SCANS_MAX: Final = 3  # per node: each may hold a batch of the maximum size
PARTITIONS_MAX: Final = 64  # per search: each buffers a window
RECORDS_MAX: Final = 100  # per response
_LAST: Final = 20


class RecordViews:
    """Serves record searches, single records and live tails."""

    def __init__(self, raft_group: RaftGroup, services: Services, live_tails: LiveTails) -> None:
        self._raft_group = raft_group
        self._reader = raft_group.reader
        self._reads = raft_group.conversions.reads
        self._topics = services.topics
        self._fetch = services.fetch
        self._throttle = services.throttle
        self._quota_of = services.reads.quota
        self._live_tails = live_tails
        self._scans = 0

    @property
    def handlers(self) -> Mapping[str, Handler]:
        return {
            "/topics/{topic}/records": self._search,
            "/topics/{topic}/records/{partition}/{offset}": self._record,
            "/topics/{topic}/tail": self._tail,
        }

    async def _search(self, request: Request, viewer: Caller) -> Response:
        places = await self._places(request, viewer, query.number(request, "partition"))
        if len(places) > PARTITIONS_MAX:
            raise Refusal(
                Reason.BAD_REQUEST, f"the topic has more than {PARTITIONS_MAX} partitions; select one"
            )
        backwards = query.choice(request, "order", ("newest", "oldest")) == "newest"
        wanted = RecordFilter(request.query_params)
        limit = min(query.number(request, "limit") or RECORDS_MAX, RECORDS_MAX)
        positions = await self._positions(request, viewer, places, backwards)
        cursors: Sequence[PartitionCursor] = [
            PartitionCursor(self._raft_group, place, position, backwards=backwards)
            for place, position in zip(places, positions, strict=True)
        ]
        scan = Scan(self._reads, wanted, limit, record_preview)
        cursors = await self._run(viewer, places[0].topic, scan, cursors, wanted.exact_key)
        left = sum(cursor.left for cursor in cursors)
        numbers = places[0].topic.topic_id, *(cursor.position for cursor in cursors)
        return JSONResponse(
            {
                "records": scan.records,
                "scanned": scan.scanned,
                "unreadable": scan.unreadable,
                "lost": sum(cursor.lost for cursor in cursors),
                "too_large": wanted.too_large,
                "left": left,
                "cursor": ".".join(map(str, numbers)) if left else None,
            }
        )

    async def _record(self, request: Request, viewer: Caller) -> Response:
        given = request.path_params
        partition, offset = (query.as_number(name, given[name]) for name in ("partition", "offset"))
        (place,) = await self._places(request, viewer, partition)
        scan = Scan(self._reads, RecordFilter({}), 1, record_detail)
        cursor = PartitionCursor(self._raft_group, place, offset, backwards=False)
        await self._run(viewer, place.topic, scan, [cursor])
        if not scan.records or scan.records[0]["offset"] != offset:
            problem = f"{place.topic.name}/{partition} has no readable record at offset {offset}"
            raise Refusal(Reason.OFFSET_OUT_OF_RANGE, problem)
        return JSONResponse(scan.records[0])

    async def _tail(self, request: Request, viewer: Caller) -> Response:
        places = await self._places(request, viewer, query.number(request, "partition"))
        last = min(query.as_number("last", request.query_params.get("last", str(_LAST))), EVENT_RECORDS)
        resume = request.headers.get("last-event-id")
        events = self._live_tails.open(places, last, resume, HttpCall(viewer))
        return StreamingResponse(events, media_type="text/event-stream")

    async def _run(
        self,
        viewer: Caller,
        topic: Topic,
        scan: Scan,
        cursors: Sequence[PartitionCursor],
        key: bytes | None = None,
    ) -> Sequence[PartitionCursor]:
        """Run a record search, charge what it reads to the user's quota, and return the moved cursors."""
        call = HttpCall(viewer)
        quota = self._quota_of(call)
        await self._throttle.allow(call.owner, ASKING, 1)
        await quota.allow()
        if self._scans >= SCANS_MAX:
            raise Refusal(
                Reason.BUSY, f"too many searches are running on this node ({self._scans}); try again"
            )
        self._scans += 1
        try:
            if key is not None:
                cursors = await through_index(self._raft_group, cursors, key)
            await scan.run(cursors)
        finally:
            self._scans -= 1
            quota.owe(sum(cursor.read_bytes for cursor in cursors))
        require_readable(viewer, self._raft_group.machine, topic.name)  # it may have been revoked meanwhile
        return cursors

    async def _places(self, request: Request, viewer: Caller, partition: int | None) -> list[TopicPartition]:
        """Return one partition of the requested topic, or all of them, if the viewer may read its records."""
        name = request.path_params["topic"]
        if partition is not None:
            places = [await self._topics.find_partition(name, partition, HttpCall(viewer))]
        else:
            topic = await self._topics.find(name, HttpCall(viewer))
            places = [TopicPartition(topic, number) for number in range(len(topic.partitions))]
        require_readable(viewer, self._raft_group.machine, places[0].topic.name)
        return places

    async def _positions(
        self, request: Request, viewer: Caller, places: Sequence[TopicPartition], backwards: bool
    ) -> list[int]:
        """Return each partition's start offset for a search, from the request's cursor, offset or time."""
        topic = places[0].topic
        if (cursor := request.query_params.get("cursor")) is not None:
            topic_id, *positions = (query.as_number("cursor", each) for each in cursor.split("."))
            if topic_id != topic.topic_id or len(positions) != len(places):
                raise Refusal(Reason.BAD_REQUEST, "the topic was recreated or resized; restart the search")
            return positions
        offset, time_ms = query.number(request, "offset"), query.number(request, "time_ms")
        positions = [place.partition.next_offset if backwards else 0 for place in places]
        if time_ms is not None:
            asked = service_pb2.ListOffsetsRequest(topic=topic.name)
            for place in places:
                asked.queries.add(partition=place.number, append_time_ms=time_ms + backwards)
            raw = await self._fetch.list_offsets(asked.SerializeToString(), HttpCall(viewer))
            positions = [answer.offset for answer in service_pb2.ListOffsetsResponse.FromString(raw).answers]
        if offset is not None:
            positions = [min(each, offset + 1) if backwards else max(each, offset) for each in positions]
        return positions
