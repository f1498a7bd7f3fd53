"""Routes a write to this node's log or to the leader.

- The leader executes the write. Any other node forwards the request's bytes to it. The receiver never
  forwards them again, so there are no loops.
- Small writes share one stream (pipeline.py) while it is open. Any other request is a unary call.
- Once the leader has said on that stream that it is stopping, writes wait for its successor. The stream stays
  open until the unary calls in flight have ended too, because the leader keeps serving until then.
- A write that was certainly not applied (the leader just changed, or there was no connection) is retried
  until the deadline, on a leader change or after a short pause. One that may have been applied never is.
- Without a leader, a write waits for the duration of two elections, then gets NO_LEADER.
"""

from __future__ import annotations

import asyncio
import enum
import itertools
from contextlib import nullcontext
from typing import TypeAlias

import grpc

from quorumlog.node.base.leadership import Leadership, depends_on_state, not_leader
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.peers.channels import ChannelLease, Channels
from quorumlog.node.peers.forwarding import forwarded, leader_refusal, no_response_refusal
from quorumlog.node.peers.pipeline import Pipeline
from quorumlog.node.peers.relay import Relays
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Apply, Call, StreamCall
from quorumlog.node.requests.outcomes import denies
from quorumlog.node.requests.read_ahead import ReadAhead
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import Dropped, NotLeader
from quorumlog.raft.base.status import Role

# A larger request gets a call of its own, so that small ones do not wait behind it.
_PIPELINED_BYTES_MAX = 32 * 1024
# The pause between attempts if no leader change is seen here: the other node may learn of it first.
_PAUSE_S = 0.02
# After this timeout the router looks up the leader again, in case it died. Connecting continues.
_CONNECT_S = 0.1
# Certainly not applied, and a retry, perhaps on another node, may succeed within the deadline.
_TRY_AGAIN = frozenset((Reason.NOT_LEADER, Reason.NO_LEADER, Reason.DROPPED, Reason.SHUTTING_DOWN))

UnaryCallable: TypeAlias = "grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]"


class _Route(enum.Enum):
    HERE = enum.auto()
    LEADER = enum.auto()
    NOWHERE_YET = enum.auto()


class Router:
    """Implements WriteRouter: executes writes locally, or forwards them to the leader."""

    def __init__(self, raft_group: RaftGroup, channels: Channels, write_timeout_s: float) -> None:
        self._write_timeout_s = write_timeout_s
        self._consensus = raft_group.consensus
        self._channels = channels
        self._leader_wait_s = raft_group.leader_wait_s
        self._changed = Signal()
        self._tracer = raft_group.tracer
        self._relays = Relays(raft_group.consensus, raft_group.tracer, self._report_scarcity)
        self._pipeline: Pipeline | None = None
        self._stream_numbers = itertools.count(1)
        self._is_stopping = False
        raft_group.consensus.on_role.append(self._on_role)
        raft_group.consensus.on_leader_ready.append(self._changed.fire)

    def stop(self) -> None:
        """End the streams to the leader, once it has answered their pending requests."""
        self._is_stopping = True
        self._drain_pipeline()
        self._relays.stop()

    def new_stream_id(self) -> str:
        return f"{self._consensus.node_id}.{next(self._stream_numbers)}"

    async def submit(
        self, method: Method, raw: bytes, call: Call, apply: Apply, timeout_s: float | None = None
    ) -> bytes:
        loop = asyncio.get_running_loop()
        start = loop.time()
        deadline = start + call.time_left_s(self._write_timeout_s if timeout_s is None else timeout_s)
        while True:
            seen = self._changed.count
            try:
                if self._consensus.is_leader:
                    return await self._execute(apply, deadline - loop.time())
                return await self._forward(method, raw, call, deadline - loop.time())
            except (NotLeader, Dropped) as error:
                failure: Exception = error
            except Refusal as error:
                if error.refused.reason not in _TRY_AGAIN:
                    raise
                failure = error
            if not call.may_forward and self._consensus.role is not Role.LEADER:
                raise failure
            # Wait two elections' time for a leader, and until the deadline for a known one to become ready.
            until = (
                deadline
                if self._consensus.leader_id is not None
                else min(deadline, start + self._leader_wait_s)
            )
            if loop.time() >= until:
                raise failure
            await self._changed.wait(seen, min(_PAUSE_S, until - loop.time()))

    async def relay(
        self, method: str, call: StreamCall, connect_s: float, ahead: ReadAhead | None = None
    ) -> bool:
        lease = await self._leader_channel(call, connect_s)
        if lease is None:
            return False
        if ahead is not None:
            call.writes.stream_id = self.new_stream_id()
        try:
            await call.accept()
            await self._relays.run(method, lease.channel, call, ahead)
        finally:
            lease.release()
        return True

    async def _leader_channel(self, call: Call, timeout_s: float) -> ChannelLease | None:
        """Lease a connected channel to the leader, or return None if this node is the leader."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + min(timeout_s, self._leader_wait_s)
        while True:
            seen = self._changed.count
            route = self._route()
            if route is _Route.HERE:
                return None
            if not call.may_forward and self._consensus.role is not Role.LEADER:
                raise not_leader(self._consensus)
            if route is _Route.LEADER:
                lease = await self._channels.lend(
                    self._leader_address(), min(_CONNECT_S, deadline - loop.time())
                )
                if lease is not None:
                    return lease
            if loop.time() >= deadline:
                raise not_leader(self._consensus)
            await self._changed.wait(seen, min(_PAUSE_S, deadline - loop.time()))

    async def _execute(self, apply: Apply, left_s: float) -> bytes:
        """Run a write on the leader. Before reporting "not found", confirm that this node still leads."""
        leadership = Leadership(self._consensus)
        try:
            return await apply(left_s)
        except Refusal as refusal:
            if depends_on_state(refusal):
                await leadership.confirm(min(left_s, self._leader_wait_s))
            raise

    async def _forward(self, method: Method, raw: bytes, call: Call, left_s: float) -> bytes:
        if self._route() is _Route.NOWHERE_YET or not call.may_forward:
            raise not_leader(self._consensus)
        leader_id = self._consensus.leader_id
        channel = await self._channels.ready(self._leader_address(), min(left_s, _CONNECT_S))
        if channel is None:
            raise Refusal(Reason.NO_LEADER, f"cannot reach the leader {leader_id} at its client address")
        if self._pipeline is not None and self._pipeline.leader_is_stopping:
            raise Refusal(Reason.NO_LEADER, f"the leader {leader_id} is stopping")
        call.writes.begin()
        try:
            return await self._send(channel, leader_id, method, raw, call, left_s)
        except Refusal as error:
            if denies(error.refused):  # it was never sent, or the leader has refused it
                call.writes.end()
            raise

    async def _send(
        self,
        channel: grpc.aio.Channel,
        leader_id: str | None,
        method: Method,
        raw: bytes,
        call: Call,
        left_s: float,
    ) -> bytes:
        tracer = self._tracer
        try:
            with nullcontext(raw) if tracer is None else tracer.forwarding(method, raw) as sent:
                if method.is_pipelined and not self._is_stopping:
                    pipeline = self._pipeline_on(channel, leader_id)
                    if pipeline.is_open and len(sent) <= _PIPELINED_BYTES_MAX:
                        return await pipeline.call(method, sent, call, left_s)
                send: UnaryCallable = channel.unary_unary(method)
                with nullcontext() if self._pipeline is None else self._pipeline.kept_open():
                    return bytes(await send(sent, timeout=left_s, metadata=forwarded(call)))
        except grpc.aio.AioRpcError as error:
            raise leader_refusal(error) or no_response_refusal(error, leader_id) from error

    def _pipeline_on(self, channel: grpc.aio.Channel, leader_id: str | None) -> Pipeline:
        """Return the pipeline of this channel, which changes with the leader's address or our certificate."""
        if self._pipeline is None or self._pipeline.channel != channel or self._pipeline.needs_replacing:
            self._drain_pipeline()
            self._pipeline = Pipeline(channel, leader_id)
        return self._pipeline

    def _report_scarcity(self) -> None:
        if self._route() is _Route.LEADER and not self._is_stopping:
            channel = self._channels.to_known(self._leader_address())
            if channel is not None:  # otherwise no stream has been relayed to this leader
                self._pipeline_on(channel, self._consensus.leader_id).report_scarcity()

    def _drain_pipeline(self) -> None:
        if self._pipeline is not None:
            self._pipeline.drain()
            self._pipeline = None

    def _route(self) -> _Route:
        consensus = self._consensus
        if consensus.is_leader:
            return _Route.HERE
        # A leader whose first entry is not applied yet will be ready in a moment.
        if consensus.role is Role.LEADER or consensus.leader_client_address is None:
            return _Route.NOWHERE_YET
        return _Route.LEADER

    def _leader_address(self) -> str:
        address = self._consensus.leader_client_address
        assert address is not None, "cannot forward a request without the leader's address"
        return address

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        self._drain_pipeline()
        self._changed.fire()
