"""HTTP endpoints for topics."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import paced
from quorumlog.node.http import query
from quorumlog.node.http.app import Handler
from quorumlog.node.http.history.history import History
from quorumlog.node.http.viewers import UNAUTHENTICATED_CALLER, HttpCall
from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.call import ANYONE, Caller
from quorumlog.node.service.topics import TopicService
from quorumlog.proto.tasks import spawn
from quorumlog.storage.errors import StorageError

_WAIT_S: Final = 0.2
_REST: Final = 20  # a round is followed by a pause this many times as long


class _Size(NamedTuple):
    stamp: tuple[int, int]  # changes when records are appended or deleted
    size: int


class TopicSizes:
    """Measures the stored bytes of topics for the status page, on demand.

    There may be thousands of partitions, so measuring runs in the background, and a response has the sizes
    known so far. At most two tasks run at once: one for the topics on the displayed page, and one for all
    topics when the list is sorted by size.
    """

    def __init__(self, raft_group: RaftGroup) -> None:
        self._machine = raft_group.machine
        self._reader = raft_group.reader
        self._lookups = raft_group.lookups
        self._sizes: dict[int, _Size] = {}
        self._version = self._machine.topics.version
        self._rounds: dict[bool, asyncio.Task[None]] = {}
        self._rests_until: dict[bool, float] = {}

    def of(self, topic: Topic) -> int | None:
        """Return a topic's stored bytes as last measured, or None if it has not been measured yet."""
        found = self._sizes.get(topic.topic_id)
        return None if found is None else found.size

    async def refresh(self, topics: Sequence[Topic], *, is_whole_list: bool = False) -> None:
        """Unless a measurement is running, start measuring these topics' sizes and wait briefly for it."""
        task = self._rounds.get(is_whole_list)
        if task is None or task.done():
            task = self._rounds[is_whole_list] = spawn(self._round(topics, is_whole_list))
            await asyncio.wait([task], timeout=_WAIT_S)

    def stop(self) -> None:
        """Cancel the background tasks that measure topic sizes."""
        for task in self._rounds.values():
            task.cancel()

    async def _round(self, topics: Sequence[Topic], is_whole_list: bool) -> None:
        began_s, existing = time.monotonic(), self._machine.topics
        is_resting = began_s < self._rests_until.get(is_whole_list, 0)
        if self._version != existing.version:
            self._version = existing.version
            self._sizes = {key: size for key, size in self._sizes.items() if existing.with_id(key)}
        async for topic in paced(topics):
            if not is_resting or topic.topic_id not in self._sizes:
                await self._measure(topic)
        if not is_resting:
            self._rests_until[is_whole_list] = began_s + _REST * (time.monotonic() - began_s)

    async def _measure(self, topic: Topic) -> None:
        stamp = sum(each.start_offset + each.next_offset for each in topic.partitions), topic.thinned_at
        known = self._sizes.get(topic.topic_id)
        if known is not None and known.stamp == stamp:
            return
        size = 0
        try:
            async for number in paced(range(len(topic.partitions))):
                place = TopicPartition(topic, number)
                self._reader.check_topic(place.topic)
                size += await self._lookups.size(place)
        except (Refusal, StorageError):  # deleted meanwhile, or a file is awaiting repair
            self._sizes.pop(topic.topic_id, None)
        else:
            self._sizes[topic.topic_id] = _Size(stamp, size)


class TopicViews:
    """Serves the names, sizes, rates and settings of topics, with filtering, sorting and pagination."""

    def __init__(
        self, raft_group: RaftGroup, service: TopicService, sizes: TopicSizes, history: History
    ) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._reader = raft_group.reader
        self._service = service
        self._sizes = sizes
        self._history = history
        self._measures: Mapping[str, Callable[[Topic], float]] = {
            "partitions": lambda topic: len(topic.partitions),
            "records": _records,
            "size": lambda topic: sizes.of(topic) or 0,
            "in": lambda topic: history.rates(topic.topic_id).records_in,
            "out": lambda topic: history.rates(topic.topic_id).records_out,
        }

    @property
    def handlers(self) -> Mapping[str, Handler]:
        return {
            "/topics": self._topics,
            "/topics/{topic}": self._topic,
            "/topics/{topic}/history": self._series,
        }

    async def _topics(self, request: Request, viewer: Caller) -> Response:
        wanted = request.query_params.get("filter", "").lower()
        order = query.choice(request, "sort", ("name", *self._measures))
        # Check permissions here in slices: the service would check all topics without yielding.
        found = [
            topic
            async for topic in paced(await self._service.visible(HttpCall(ANYONE)))
            if wanted in topic.name.lower() and queue_id_of(topic) is None and viewer.sees(topic.name)
        ]
        if order == "size":
            await self._sizes.refresh(found, is_whole_list=True)
        if order != "name":
            measures = {topic.topic_id: self._measures[order](topic) async for topic in paced(found)}
            found = sorted(found, key=lambda topic: -measures[topic.topic_id])
        shown = found[query.rows(request)]
        await self._sizes.refresh(shown)
        return JSONResponse(
            {
                "applied_index": self._machine.applied_index,
                "known": viewer is not UNAUTHENTICATED_CALLER,
                "count": len(found),
                "topics": [self._summary(topic) async for topic in paced(shown)],
            }
        )

    async def _topic(self, request: Request, viewer: Caller) -> Response:
        topic = await self._service.find(request.path_params["topic"], HttpCall(viewer))
        await self._sizes.refresh([topic])
        partitions = [
            {"partition": number, "start_offset": each.start_offset, "next_offset": each.next_offset}
            for number, each in enumerate(topic.partitions)
        ]
        may_consume = viewer.calling("GET /topics/{topic}/records").sees(topic.name)
        described = {**self._summary(topic), "partitions": partitions, "may_consume": may_consume}
        if (tiered := self._raft_group.tiered_bytes.get(topic.topic_id)) is not None:
            described["tiered"] = {
                "local_bytes": tiered.local_bytes,
                "remote_bytes": tiered.remote_bytes,
                "backlog_bytes": tiered.backlog_bytes,
            }
        return JSONResponse(described)

    async def _series(self, request: Request, viewer: Caller) -> Response:
        topic = await self._service.find(request.path_params["topic"], HttpCall(viewer))
        return JSONResponse(self._history.of_topic(topic.topic_id))

    def _summary(self, topic: Topic) -> dict[str, Any]:
        traffic = self._reader.traffic.of(topic.topic_id)
        settings = {name: each for name, each in topic.settings._asdict().items() if "kafka" not in name}
        cleanup = "compact" if topic.settings.is_compacted else "delete"
        return {
            "name": topic.name,
            "created_ms": topic.created_ms,
            "partition_count": len(topic.partitions),
            "records": _records(topic),
            "bytes": self._sizes.of(topic),
            "records_in": sum(each.next_offset for each in topic.partitions),
            "bytes_in": traffic.bytes_in,
            "records_out": traffic.records_out,
            "bytes_out": traffic.bytes_out,
            "rates": self._history.rates(topic.topic_id)._asdict(),
            "settings": {**settings, "cleanup": cleanup},
        }


def _records(topic: Topic) -> int:
    return sum(each.next_offset - each.start_offset for each in topic.partitions)
