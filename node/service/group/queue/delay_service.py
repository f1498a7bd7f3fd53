"""DelayService: the request with which a sender of delayed jobs creates their queue."""

from __future__ import annotations

from functools import partial

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.group.group import Group
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.group.queue.timer_lanes import TimerLanes
from quorumlog.node.service.group.requests import group_named, settings_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

pb = service_pb2


class DelayService:
    """Serves OpenDelays. The leader responds."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._router = router

    @handles(Method.OPEN_DELAYS)
    async def open(self, raw: bytes, call: Call) -> bytes:
        """Create a queue if it is missing, and let it read the topic of the job."""
        request = await parse(pb.OpenDelaysRequest, raw)
        call.caller.require_group(request.group)
        if request.job_topic:
            call.caller.require(request.job_topic)
        return await self._router.submit(Method.OPEN_DELAYS, raw, call, partial(self._open, request, call))

    async def _open(self, request: service_pb2.OpenDelaysRequest, call: Call, left_s: float) -> bytes:
        machine = self._raft_group.machine
        if machine.is_below_floor:  # the next leader might be of the last release, and run the job at once
            raise Refusal(Reason.NO_LEADER, "the new leader is still raising the feature level; retry")
        settings = settings_of(request.settings, request.dead_letters, self._raft_group, call.caller)
        wanted = entry_pb2.CreateGroup(name=request.group, kind=entry_pb2.GROUP_QUEUE, settings=settings)
        group = await group_named(self._raft_group, wanted, call.caller, left_s)
        if group.kind != entry_pb2.GROUP_QUEUE:
            raise Refusal(Reason.BAD_REQUEST, f"group {group.name} is not a queue")
        if not request.in_own_topic:
            problem = "a delayed or redriven job must be a record of its own topic"
            raise Refusal(Reason.UNSUPPORTED, f"{problem}: repeat the call with a client of this release")
        if request.job_topic:
            await self._begin(group, request.job_topic, call)
        return pb.OpenDelaysResponse(
            token=token_at(machine, machine.applied_index), time_ms=self._raft_group.consensus.cluster_time_ms
        ).SerializeToString()

    async def _begin(self, group: Group, name: str, call: Call) -> None:
        """Let the queue read a topic, unless its first worker may still choose to skip earlier records.

        Until then, Deletions keeps retention from passing a delayed job.
        """
        topic, start = self._raft_group.reader.topic(name), group.settings.WhichOneof("start")
        lanes = TimerLanes(self._raft_group, group, topic, call.writes)
        is_empty = all(each.start_offset == each.next_offset for each in topic.partitions)
        if is_empty or (start == "latest" and lanes.lists) or (not start and group.has_committed):
            await lanes.begin()
