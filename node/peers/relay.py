"""Relays produce streams between a client and the leader, on a node that does not lead.

Messages pass through unchanged, but the produce requests that have arrived together travel as one. When the
leader changes, the relay ends, and the caller opens another stream that reaches the new leader.

A relayed request holds memory here until its response, and only the leader can refuse it in its place in the
stream. So the leader is told when other requests wait for that memory, and stops waiting for quotas.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING, TypeAlias

import grpc

from quorumlog.node.base.leadership import not_leader
from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.peers.forwarding import forwarded, leader_refusal, no_response_refusal
from quorumlog.node.requests.call import StreamCall
from quorumlog.node.requests.message_groups import pack, split_at_large, unpack_responses
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.read_ahead import ReadAhead
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import SCARCITY_REPORT_S
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn
from quorumlog.raft.base.status import Role
from quorumlog.raft.consensus import Consensus

if TYPE_CHECKING:
    from quorumlog.node.tracing.node_tracer import ForwardSpans, NodeTracer

StreamCallable: TypeAlias = "grpc.aio.StreamStreamMultiCallable[bytes, bytes]"


class Relays:
    """The client streams that this follower proxies to the leader."""

    def __init__(
        self, consensus: Consensus, tracer: NodeTracer | None, report_scarcity: Callable[[], None]
    ) -> None:
        self._report_scarcity = report_scarcity
        self._timer: asyncio.TimerHandle | None = None  # runs while produce streams are relayed
        self._consensus = consensus
        self._tracer = tracer
        self._relays: dict[_Relay, None] = {}  # in order of arrival
        consensus.on_role.append(self._on_role)

    async def run(
        self, method: str, channel: grpc.aio.Channel, call: StreamCall, ahead: ReadAhead | None
    ) -> None:
        """Proxy a client's stream to the leader over `channel`, until the stream ends."""
        spans = None if self._tracer is None else self._tracer.stream(method)
        relay = _Relay(method, channel, call, self._consensus, spans, ahead)
        self._relays[relay] = None
        if self._timer is None and ahead is not None:
            self._check_memory()
        try:
            await relay.run()
        finally:
            self._relays.pop(relay, None)

    def stop(self) -> None:
        """End all proxied streams with SHUTTING_DOWN, once the leader has answered their pending requests."""
        for relay in self._relays:
            relay.finish()

    def _check_memory(self) -> None:
        streams = [relay.ahead for relay in self._relays if relay.ahead is not None]
        self._timer = None
        if streams:
            self._timer = asyncio.get_running_loop().call_later(SCARCITY_REPORT_S, self._check_memory)
        if any(each.may_hold_up_others for each in streams):
            self._report_scarcity()

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        for relay in self._relays:
            # During an election the old leader may still respond. Once there is a new leader, it will not.
            if leader_id not in (None, relay.leader_id):
                relay.stop()


class _Relay:
    """Relays one stream's messages in both directions."""

    def __init__(
        self,
        method: str,
        channel: grpc.aio.Channel,
        call: StreamCall,
        consensus: Consensus,
        spans: ForwardSpans | None,
        ahead: ReadAhead | None,
    ) -> None:
        """Open a stream to the leader on behalf of a client. `spans` traces its requests, if given."""
        self.leader_id = consensus.leader_id
        self._consensus = consensus
        self._is_stopped = False
        self._is_finishing = False
        self._is_reading = False  # from the client
        self._call = call
        self._spans = spans
        self.ahead = ahead
        left_s = call.time_left_s(math.inf)
        stream: StreamCallable = channel.stream_stream(method)
        self._leader = stream(timeout=None if left_s == math.inf else left_s, metadata=forwarded(call))
        # A group member's messages are not all answered, and it resends its commits on its next stream.
        self._writes = call.writes if method == Method.PRODUCE_STREAM else Writes()
        self._sender: asyncio.Task[None] | None = None
        self._failure: Exception | None = None  # the error from reading the caller's requests

    async def run(self) -> None:
        """Proxy messages between the client and the leader until either ends the stream.

        Raises Refusal if the leader returns an error or does not respond. If reading from the client fails,
        that error is raised only after the leader has answered all requests that were forwarded.
        """
        self._sender = spawn(self._send())
        self._leader.add_done_callback(self._stop_sending)
        try:
            # Unlike read(), iteration still returns the received responses after a write has failed.
            async for message in self._leader:
                await self._respond(unpack_responses(message))
        except grpc.aio.AioRpcError as error:
            if (refusal := leader_refusal(error)) is None:
                raise self._translate_error(no_response_refusal(error, self.leader_id)) from error
            self._writes.end_all()  # the leader's error states the outcome of the unanswered requests
            raise refusal from error
        except asyncio.CancelledError:
            if not self._is_stopped:
                raise
            unknown = Refusal(
                Reason.OUTCOME_UNKNOWN, "the leader changed; the previous leader may have applied the request"
            )
            raise self._translate_error(unknown) from None
        finally:
            self._sender.cancel()
            self._leader.cancel()
            if self._spans is not None:
                self._spans.end()
        if self._failure is not None:
            raise self._failure
        if self._is_finishing:
            raise shutting_down()

    def finish(self) -> None:
        """Stop reading from the client. The stream ends once the leader has answered the pending requests."""
        self._is_finishing = True
        if self._sender is not None and self._is_reading:  # cancelling a write would cancel the whole stream
            self._sender.cancel()

    def stop(self) -> None:
        """End the stream that is proxied to the leader immediately, because the leader has changed."""
        self._is_stopped = True
        self._leader.cancel()

    async def _respond(self, responses: Sequence[bytes]) -> None:
        for response in responses:
            await self._call.write(response)
            self._writes.end()
            if self._spans is not None:
                self._spans.answered()
        if self.ahead is not None:
            self.ahead.answered(len(responses))

    def _stop_sending(self, _stream: object) -> None:
        """Abandon a write in flight. In grpc.aio, its failure would overwrite the leader's status."""
        if self._sender is not None:
            self._sender.cancel()

    async def _send(self) -> None:
        try:
            await self._pass_on()
            # The leader responds to the last requests and ends, and so does run().
            await self._leader.done_writing()
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            return  # the leader ended the stream; reading from it reports why

    async def _pass_on(self) -> None:
        try:
            with self.ahead or nullcontext():
                while not self._is_finishing and (requests := await self._read()):
                    await self._forward(requests)
                    del requests  # an idle stream must not keep its last request in memory
        except asyncio.CancelledError:
            if not self._is_finishing:
                raise

    async def _forward(self, requests: list[bytes]) -> None:
        if self._spans is not None:
            requests = [self._spans.begin(raw) for raw in requests]
        for group in split_at_large(requests):
            for _ in group:
                self._writes.begin()
            await self._leader.write(pack(group))

    async def _read(self) -> list[bytes]:
        """Return the client's next requests, or none after the last."""
        self._is_reading = True
        try:
            if self.ahead is not None:
                return await self.ahead.take()
            raw = await self._call.read()
            return [] if raw is None else [raw]
        except Exception as failure:  # noqa: BLE001 - an expired certificate, a caller that is gone: run() raises it
            self._failure = failure
            return []
        finally:
            self._is_reading = False

    def _translate_error(self, refusal: Refusal) -> Exception:
        """Replace OUTCOME_UNKNOWN with a retriable error if the leader answered every forwarded request."""
        if refusal.refused.reason is not Reason.OUTCOME_UNKNOWN or self._writes.in_doubt:
            return refusal
        if self._is_stopped:
            return not_leader(self._consensus)
        return Refusal(Reason.NO_LEADER, "the idle connection to the leader was closed; it is safe to retry")
