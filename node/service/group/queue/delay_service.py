"""DelayService: makes the topic in which a queue's delayed jobs wait."""

from __future__ import annotations

from functools import partial

from quorumlog.node.raft_group.proposals import run_alone
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.session import token_at
from quorumlog.node.service.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.group.requests import group_named, settings_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import PARTITIONS, topic_of
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

pb = service_pb2


class DelayService:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._router = router

    @handles(Method.OPEN_DELAYS)
    async def open(self, raw: bytes, call: Call) -> bytes:
        """Name the topic; make it, and the queue, if there is none."""
        request = parse(pb.OpenDelaysRequest, raw)
        call.caller.require_group(request.group)
        return await self._router.submit(Method.OPEN_DELAYS, raw, call, partial(self._open, request, call))

    async def _open(self, request: service_pb2.OpenDelaysRequest, call: Call, left_s: float) -> bytes:
        machine = self._raft_group.machine
        settings = settings_of(request.settings, request.dead_letters, self._raft_group, call.caller)
        wanted = entry_pb2.CreateGroup(name=request.group, kind=entry_pb2.GROUP_QUEUE, settings=settings)
        group = await group_named(self._raft_group, wanted, call.caller, left_s)
        if group.kind != entry_pb2.GROUP_QUEUE:
            raise Refusal(Reason.BAD_REQUEST, f"group {group.name} is no queue")
        name = topic_of(group.group_id)
        if machine.topics.named(name) is None:
            creation = entry_pb2.CreateTopic(name=name, partitions=PARTITIONS)
            try:
                await run_alone(
                    self._raft_group, entry_pb2.Operation(create_topic=creation), left_s, solo=True
                )
            except Refusal as refusal:
                if refusal.refused.reason is not Reason.TOPIC_EXISTS:
                    raise
        return pb.OpenDelaysResponse(
            topic=name,
            token=token_at(machine, machine.applied_index),
            time_ms=self._raft_group.consensus.cluster_time_ms,
        ).SerializeToString()
