"""NetworkLink: hands each request to a connection from the pool of its address."""

from __future__ import annotations

import asyncio
from typing import Final

from google.protobuf.message import Message
from grpc_health.v1 import health_pb2

from quorumlog.client.base import causes, errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.outcomes import may_be_applied
from quorumlog.client.connection.address_book import is_current
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Link, LinkUser, ProduceStream, Response, is_large, lost
from quorumlog.client.connection.tls import Tls
from quorumlog.client.grpc.methods import STREAMS
from quorumlog.client.network.dialler import OWN_STATUS, Dialler
from quorumlog.client.network.pool import Pool
from quorumlog.client.transport.base import Transport
from quorumlog.client.transport.lazy_stream import LazyStream
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import BY_PATH, Method

# The least age of a connection that is replaced because its node cannot serve. A new one to a member's own
# address helps only if the name has moved.
_SHARED_AGE_S: Final = 0.2
_MEMBER_AGE_S: Final = 5.0
_IDENTIFY_S: Final = 2.0  # a new cluster gets its id within a few heartbeats of its first election
_IDENTIFY_POLL_S: Final = 0.02


class NetworkLink(Link):
    """A Link that uses the fast wire for nodes that offer it, and gRPC for the others."""

    def __init__(self, client_id: str, tls: Tls | None = None, *, fast_wire: bool = True) -> None:
        """Load the TLS credentials, if any. Raises UnknownOption if their files cannot be read."""
        self._dialler = Dialler(client_id, tls, fast_wire=fast_wire)
        self._pools: dict[tuple[str, int], Pool] = {}

    def attach(self, user: LinkUser) -> None:
        self._dialler.user = user
        self._dialler.book = user.book

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        self._dialler.expect_cluster(name, cluster_id)

    def redial(self, target: Target) -> None:
        is_member = self._dialler.book.member_at(target.address)
        self._pool(target).retire(_MEMBER_AGE_S if is_member else _SHARED_AGE_S)

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        pool = self._pool(target)
        if isinstance(request, health_pb2.HealthCheckRequest):  # also for nodes that refuse a handshake
            return await self._dialler.call_once(pool, request, timeout_s)
        deadline = Deadline.after(timeout_s)
        is_bulk = is_large(request)
        if (transport := self._pick(pool, target, is_bulk=is_bulk)) is not None:
            try:
                return await self._call(transport, target, request, deadline)
            except errors.Unauthenticated as rejection:  # a new connection may have a renewed certificate
                if target.is_write and may_be_applied(rejection):
                    raise
        earlier = pool.dial
        heard = earlier.heard if earlier is not None and not earlier.has_ended else 0
        try:
            async with asyncio.timeout(deadline.left_s):
                transport = await self._connect(pool, target, is_bulk=is_bulk)
        except TimeoutError:
            obstacle = "" if pool.dial is None else pool.dial.obstacle
            error = lost(target.address, obstacle or causes.TIMED_OUT, errors.Timeout)
            error.unsent = True
            error.busy = pool.dial is not None and pool.dial.heard > heard
            raise error from None
        if pool.dial is not earlier and pool.dial and pool.dial.status and request == OWN_STATUS:
            return pool.dial.status
        return await self._call(transport, target, request, deadline)

    def open_consume(self, target: Target, request: Message) -> ProduceStream:
        path, _ = STREAMS[request.DESCRIPTOR.full_name]
        return self._open(target, BY_PATH[path], request.SerializeToString())

    def open_produce(self, target: Target) -> ProduceStream:
        return self._open(target, Method.PRODUCE_STREAM, None)

    def open_fetch(self, target: Target) -> ProduceStream:
        return self._open(target, Method.FETCH_STREAM, None)

    def open_join(self, target: Target) -> ProduceStream:
        return self._open(target, Method.JOIN_GROUP, None)

    async def close(self) -> None:
        for pool in self._pools.values():
            if pool.dial is not None:
                pool.dial.close(errors.ClientClosed("the client was closed"))
        await self._dialler.close()
        self._pools.clear()

    def _pool(self, target: Target) -> Pool:
        slot = self._dialler.book.slot_of(target.address) if target.slot is None else target.slot
        if (pool := self._pools.get((target.address, slot))) is None:
            pool = self._pools[target.address, slot] = Pool(Target(target.address, slot=slot), self._dialler)
        return pool

    async def _call(self, over: Transport, target: Target, request: Message, deadline: Deadline) -> Response:
        heard = over.heard
        try:
            response = await over.call(target, request, max(deadline.left_s, 0.001))
        except QuorumlogError as error:
            error.busy = isinstance(error, errors.Timeout) and over.heard > heard
            over.refused(error)
            raise
        if self._dialler.user is None and isinstance(request, service_pb2.StatusRequest):
            self._dialler.identify(target, response)
        return response

    def _open(self, target: Target, method: Method, request: bytes | None) -> ProduceStream:
        pool = self._pool(target)
        prefers_wire = method is Method.JOIN_GROUP and not pool.has_wire  # this stream cannot move later
        if not prefers_wire and (transport := self._pick(pool, target, is_bulk=True)) is not None:
            return transport.open(target, method, request)

        async def open_later() -> ProduceStream:
            if prefers_wire:
                await pool.prefer_wire()
            return (await self._connect(pool, target, is_bulk=True)).open(target, method, request)

        return LazyStream(target.address, open_later())

    def _pick(self, pool: Pool, target: Target, *, is_bulk: bool) -> Transport | None:
        return None if self._lacks_id(target) else pool.pick(is_bulk=is_bulk)

    def _lacks_id(self, target: Target) -> bool:
        return target.is_write and not self._dialler.book.is_identified

    async def _connect(self, pool: Pool, target: Target, *, is_bulk: bool) -> Transport:
        try:
            if self._lacks_id(target):
                await self._identify(pool, target)
            return await pool.connect(target.stake, is_bulk=is_bulk)
        except QuorumlogError as error:
            error.unsent = True
            raise

    async def _identify(self, pool: Pool, target: Target) -> None:
        """Wait for the cluster's id, so that no retry of a write can reach another cluster."""
        transport = await pool.connect(target.stake, is_bulk=False)
        deadline = Deadline.after(_IDENTIFY_S)
        while transport.node_id and self._lacks_id(target):
            status = await self.call(pool.target, OWN_STATUS, _IDENTIFY_S)
            self._dialler.identify(pool.target, status)
            if not self._lacks_id(target):
                return
            if deadline.is_over and is_current(status.message):
                # A cluster that 0.1.0 created gets its id only when all of its members are present.
                self._dialler.book.lacks_id = True
                return
            if deadline.is_over or not status.message.leader_id:
                raise lost(target.address, "the node knows no leader, or has not caught up", errors.NoLeader)
            await asyncio.sleep(_IDENTIFY_POLL_S)
