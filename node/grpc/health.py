"""The grpc.health.v1 service. node/service/health.py defines the service names."""

from __future__ import annotations

import asyncio
from functools import partial

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio as health_aio

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.health import ABILITIES, INTACT, LEADER, READS, RECORDS, VOTER
from quorumlog.proto.tasks import spawn

SERVICE_NAME = health_pb2.DESCRIPTOR.services_by_name["Health"].full_name

_SERVING = health_pb2.HealthCheckResponse.SERVING
_NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING


class Health:
    """Updates the gRPC health statuses when the node's health changes."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._servicer = health_aio.HealthServicer()
        self._tasks: set[asyncio.Task[None]] = set()
        self._reported: dict[str, bool] = {}  # the last reported status, by service name

    def add_to(self, server: grpc.aio.Server) -> None:
        """Register the health service with a gRPC server. Checks do not report SERVING yet."""
        health_pb2_grpc.add_HealthServicer_to_server(self._servicer, server)

    async def start(self) -> None:
        """Start updating the gRPC health statuses. The node reports NOT_SERVING until it is ready."""
        await self._set_reads(_NOT_SERVING)
        consensus = self._raft_group.consensus
        consensus.on_role.append(lambda role, term, leader_id: self._update(LEADER))
        consensus.on_leader_ready.append(partial(self._update, LEADER))
        consensus.on_voting.append(partial(self._update, VOTER))
        consensus.on_alarms.append(partial(self._update, INTACT))
        self._raft_group.readiness.on_checked.append(partial(self._update, RECORDS))
        for ability in ABILITIES:
            self._update(ability)

    async def serving(self) -> None:
        """Make gRPC health checks report SERVING, because the node now accepts reads."""
        await self._set_reads(_SERVING)

    async def stop(self) -> None:
        """Report NOT_SERVING permanently."""
        await self._servicer.enter_graceful_shutdown()

    async def _set_reads(self, status: health_pb2.HealthCheckResponse.ServingStatus) -> None:
        for service in READS:
            await self._servicer.set(service, status)

    def _update(self, ability: str) -> None:
        can = ABILITIES[ability](self._raft_group)
        if self._reported.get(ability) is can:
            return
        self._reported[ability] = can
        task = spawn(self._servicer.set(ability, _SERVING if can else _NOT_SERVING))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
