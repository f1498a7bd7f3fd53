"""HTTP endpoints for consumer groups and queues."""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import paced
from quorumlog.node.http import query
from quorumlog.node.http.app import Handler
from quorumlog.node.http.history.history import History, lags_of
from quorumlog.node.http.viewers import UNAUTHENTICATED_CALLER, HttpCall
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.reserved_topics import partitions_without_lag, queue_id_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.service.group.queue.inspection import counts_of
from quorumlog.node.service.services import Services
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import topic_of
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

# Limits per group. The topics and partitions with the highest lag are shown.
TOPICS_MAX: Final = 20
PARTITIONS_MAX: Final = 100
_KINDS: Final = {entry_pb2.GROUP_QUEUE: "queue", entry_pb2.GROUP_CLASSIC: "kafka"}

Json = dict[str, Any]


class GroupViews:
    """Serves the status page's data on consumer groups and queues, including their lag.

    A user with access to a group sees its total lag. The names of topics that the user may not see are
    hidden.
    """

    def __init__(self, raft_group: RaftGroup, services: Services, history: History) -> None:
        self._machine = raft_group.machine
        self._service = services.groups
        self._queues = services.queues
        self._classic = services.classic
        self._history = history

    @property
    def handlers(self) -> Mapping[str, Handler]:
        """The HTTP handlers by path. Group names may contain `/`, so they go in a query parameter."""
        return {"/groups": self._groups, "/group": self._group}

    async def _groups(self, request: Request, viewer: Caller) -> Response:
        wanted = request.query_params.get("filter", "").lower()
        order = query.choice(request, "sort", ("name", "lag", "members"))
        groups = sorted(self._machine.groups, key=lambda group: group.name)
        if (name := request.query_params.get("topic")) is not None:
            topic = self._machine.topics.named(name) if viewer.sees(name) else None
            groups = [
                each async for each in paced(groups) if topic is not None and topic.topic_id in each.topics
            ]
        found = [
            group
            async for group in paced(groups)
            if wanted in group.name.lower() and viewer.sees_group(group.name)
        ]
        if order != "name":
            values = {group: (await self._summary(group, viewer))[order] async for group in paced(found)}
            found.sort(key=values.__getitem__, reverse=True)
        shown = [await self._summary(group, viewer) async for group in paced(found[query.rows(request)])]
        return JSONResponse(
            {
                "applied_index": self._machine.applied_index,
                "known": viewer is not UNAUTHENTICATED_CALLER,
                "count": len(found),
                "groups": shown,
            }
        )

    async def _group(self, request: Request, viewer: Caller) -> Response:
        name = request.query_params.get("name", "")
        described = await self._describe(name, "", viewer)
        group = self._machine.groups.named(name)
        if group is None:
            raise Refusal(Reason.UNKNOWN_GROUP, f"group {name} was deleted")
        summary = await self._summary(group, viewer)
        labels = {member.member_id: member.label for member in group.members.values()}
        partitions: list[Json] = []
        async for topic in paced(summary["topics"]):
            part = await self._describe(name, topic["name"], viewer)
            partitions += [_partition(each, labels, group.is_kafka) for each in part.partitions]
        details: Json = {
            "positions": heapq.nlargest(PARTITIONS_MAX, partitions, key=lambda each: each["lag"]),
            "consumers": [
                {"name": labels.get(each.member_id, ""), "host": each.host, "joined_ms": each.joined_ms}
                for each in described.members
            ],
            "dead_letters": described.dead_letters if viewer.sees(described.dead_letters) else "",
            "events": [
                {field: getattr(each, field) for field in ("time_ms", "kind", "member", "topic", "reason")}
                for each in reversed(described.events)
                if not each.topic or (viewer.sees(each.topic) and each.topic != topic_of(group.group_id))
            ],
            "history": self._history.of_group(group.group_id),
        }
        if group.kind == entry_pb2.GROUP_QUEUE:
            details["running"] = self._running(group, viewer.calling(Method.INSPECT_QUEUE))
            details["redriven"] = [
                [each.partition, each.first, each.first + each.count]
                for each in (self._queues.redriven(group) if details["dead_letters"] else ())
            ]
        return JSONResponse(summary | details)

    def _running(self, group: Group, viewer: Caller) -> list[Json]:
        """List the jobs that workers have had longest, if the viewer may inspect them."""
        totals = self._queues.with_running(group) or self._history.peers.queues.get(group.group_id)
        return [
            {field: getattr(each, field) for field in ("topic", "partition", "offset", "member", "held_ms")}
            for each in (totals.running if totals is not None and viewer.sees_group(group.name) else ())
            if not each.topic or viewer.sees(each.topic)
        ]

    async def _describe(self, name: str, topic: str, viewer: Caller) -> service_pb2.DescribeGroupResponse:
        """Describe a group, listing only `topic`'s partitions; listing all could block the event loop."""
        request = service_pb2.DescribeGroupRequest(group=name, topics=[topic])
        raw = await self._service.describe(request.SerializeToString(), HttpCall(viewer))
        return service_pb2.DescribeGroupResponse.FromString(raw)

    async def _summary(self, group: Group, viewer: Caller) -> Json:
        lag = partitions = unknown = 0
        is_moving = False
        topics: list[Json] = []
        async for topic, lags in lags_of(self._machine, group):
            lag += sum(lags)
            if queue_id_of(topic) is not None:
                continue
            ownership = group.topics[topic.topic_id]
            partitions += len(lags)
            unknown += partitions_without_lag(group, topic)
            is_moving = is_moving or any(ownership.pending)
            if viewer.sees(topic.name):
                topics.append({"name": topic.name, "lag": sum(lags), "highest": max(lags)})
        summary = {
            "name": group.name,
            "members": len(group.members),
            "kind": _KINDS.get(group.kind, "ordered"),
            "state": self._state(group, is_moving=is_moving),
            "partitions": partitions,
            "lag": lag,
            "partitions_without_lag": unknown,
            "topics": heapq.nlargest(TOPICS_MAX, topics, key=lambda each: each["lag"]),
        }
        if group.kind == entry_pb2.GROUP_QUEUE:
            totals = self._queues.totals(group) or self._history.peers.queues.get(group.group_id)
            summary["queue"] = {
                "dead": max(0, sum(each.dead - each.redriven for each in group.topics.values())),
                "expired": sum(each.expired for each in group.topics.values()),
                **(counts_of(totals) if totals is not None else {}),
                **({} if partitions else {"ready": None}),  # only a worker names the queue's topics
                "stop_reason": "" if totals is None else totals.stop_reason,
                "paused": bool(group.settings.paused_for_ms),
                "pause_reason": group.settings.pause_reason,
            }
            if totals is not None and totals.stop_reason:
                summary["state"] = "stopped"
        return summary

    def _state(self, group: Group, *, is_moving: bool) -> str:
        if group.kind == entry_pb2.GROUP_QUEUE and group.settings.paused_for_ms:
            return "paused"
        if is_moving or self._classic.is_rebalancing(group.name):
            return "rebalancing"
        if not group.members:
            return "empty"
        # Only the leader sees the rebalances of a classic group.
        return "active" if group.is_classic and not self._classic.is_ready else "stable"


def _partition(each: service_pb2.GroupPartition, labels: Mapping[int, str], is_kafka: bool) -> Json:
    offset = each.offset if each.HasField("offset") else None
    lag = max(0, each.end - max(each.start, offset or 0) - each.done) + each.reopened
    return {
        "topic": each.topic,
        "partition": each.partition,
        "offset": offset,
        "end": each.end,
        "lag": 0 if is_kafka and offset is None else lag,  # as Group.lag
        "has_lag": not is_kafka or offset is not None or each.start == each.end,
        "waiting_since_ms": each.waiting_since_ms,
        "member": labels.get(each.member_id, ""),
    }
