"""The state of one gRPC call: its caller, its metadata, and the status with which it fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias, cast

import grpc

from quorumlog.node.base.refusal import Refusal, check_release
from quorumlog.node.grpc.auth import current_access
from quorumlog.node.grpc.channel_retries import PREVIOUS_ATTEMPTS, final_status, with_failures_in_doubt
from quorumlog.node.grpc.intake import Intake
from quorumlog.node.logs.request import begin_request, note_message
from quorumlog.node.machine.result import Refused
from quorumlog.node.peers.forwarding import CALLER, NO_FORWARD, OWNER, Metadata
from quorumlog.node.requests.call import ANYONE, Caller, CallerGone, without_margin
from quorumlog.node.requests.external import ExternalView
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.response_budget import ResponseBudget, ResponseSlot
from quorumlog.node.requests.runner import CallRunner
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import STREAM_ID
from quorumlog.proto.protocol import CLIENT_RELEASE, NODE
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn

LEADER: Final = "x-leader"
CLUSTER: Final = "x-cluster"  # the name that the caller expects
CLUSTER_ID: Final = "x-cluster-id-bin"
_WITH_FAILURES: Final = Method.PRODUCE, Method.PRODUCE_STREAM  # their responses have a result for each batch
_OF_STREAMS: Final = Method.RECORDS_PRODUCE, Method.PRODUCE_STREAM  # carry a produce stream to the leader
_UNCOUNTED_BYTES: Final = 1024  # a unary response this small takes less memory than its call
ACCEPTED: Final[Metadata] = (("x-accepted", "1"),)

Context: TypeAlias = "grpc.aio.ServicerContext[bytes, bytes]"


class GrpcCall:
    """Adapts a gRPC context to the StreamCall and ListenerCall protocols."""

    __slots__ = (
        "_access",
        "_budget",
        "_client",
        "_headers",
        "_intake",
        "_may_retry",
        "_method",
        "_owner",
        "_release_of_client",
        "_runner",
        "_slot",
        "_take",
        "_view",
        "_writing",
        "caller",
        "cluster",
        "cluster_id",
        "context",
        "is_resent",
        "may_forward",
        "writes",
    )

    def __init__(
        self,
        context: Context,
        budget: ResponseBudget,
        runner: CallRunner,
        view: ExternalView | None = None,
        intake: Intake | None = None,
        method: Method | None = None,
    ) -> None:
        """Without an `intake`, the handler must charge the request budget itself."""
        self.writes = Writes()
        self._method = method
        self._intake = intake
        self._runner = runner
        self._view = view
        self.context = context
        self._budget = budget
        self._slot: ResponseSlot | None = None
        self._take: Callable[[bytes], bool] | None = None
        self._headers: asyncio.Task[None] | None = None  # sends the initial metadata of a stream
        self._writing: asyncio.Task[None] | None = None  # of `try_write`, until it has succeeded
        self._owner: str | None = None
        self._client = ""  # the original client of a forwarded call
        self._release_of_client = ""
        self._access = current_access()
        self.caller: Caller = self._access or ANYONE
        self.may_forward = True
        self.is_resent = False
        self._may_retry = True
        self.cluster: str | bytes | None = None  # the one that the caller expects; None: any
        self.cluster_id: str | bytes | None = None
        metadata = context.invocation_metadata() or ()
        if self._access is None:  # with TLS, the interceptor has done this
            begin_request(metadata)
        is_from_node = False  # clients also send NO_FORWARD, but name no other client
        is_trusted, stream_id = self._access is None, ""  # with TLS, only nodes may send CALLER
        for key, value in metadata:
            if key == NO_FORWARD:
                self.may_forward = value in ("", "0", "false")
            elif key == OWNER:
                self._client = str(value)
                is_from_node = True
            elif key == CALLER:
                is_from_node = is_trusted = True
            elif key == STREAM_ID:
                stream_id = str(value)
            elif key == CLUSTER:
                self.cluster = value
            elif key == CLUSTER_ID:
                self.cluster_id = value
            elif key == CLIENT_RELEASE:
                self._release_of_client = str(value)
            elif key == PREVIOUS_ATTEMPTS:
                self.is_resent = method is not None and method.is_write
        if is_from_node and intake is not None:
            intake.is_forwarded = not self.may_forward
            if is_trusted and method in _OF_STREAMS:
                self.writes.stream_id = stream_id

    @property
    def owner(self) -> str:
        if self._owner is None:
            identity = self.caller.identity
            self._owner = identity.name if identity is not None else self._client or self.context.peer()
        return self._owner

    def time_left_s(self, default_s: float) -> float:
        remaining = cast("float | None", self.context.time_remaining())
        if remaining is None:
            return default_s
        return min(without_margin(remaining), default_s)

    def share(self) -> int:
        return self._budget.share()

    async def reserve(self, size: int) -> None:
        self._release()
        await self._flush()
        self._slot = await self._budget.reserve(size)

    def admit(self, method: Method, request: bytes) -> None:
        """Raise Refusal if the node is not serving, or the client is too old or expects another cluster."""
        note_message(request)
        check_release(self._release_of_client)
        self._runner.admit(self.cluster, self.cluster_id, method=method)

    async def respond(self, response: bytes | None) -> None:
        """Finish the call. The response counts against the node's buffer limit until gRPC has sent it."""
        await self._flush()
        if response is not None and len(response) > _UNCOUNTED_BYTES:
            slot, self._slot = self._slot or self._budget.hold(len(response)), None
            slot.sent_to(self.context.peer)
            self.context.add_done_callback(slot.release)  # type: ignore[arg-type]  # called with the context
        self.context.set_trailing_metadata(self._trailers())

    async def refuse(self, refused: Refused) -> None:
        with suppress(Refusal):
            await self._flush()
        code, message, metadata = final_status(refused, is_resent=self.is_resent, may_retry=self._may_retry)
        await self.context.abort(code, message, (*metadata, *self._trailers()))

    def outgoing(self, response: bytes) -> bytes:
        """Return a response as the caller must see it."""
        if self.is_resent and self._method in _WITH_FAILURES:
            return with_failures_in_doubt(response)
        return response

    def end_retries(self) -> None:
        self._may_retry = False

    def _trailers(self) -> Metadata:
        leader = self._runner.leader(self._view)
        return ((LEADER, f"{leader[0]} {leader[1]}"),) if leader is not None else ()

    def close(self) -> None:
        for task in (self._headers, self._writing):
            if task is not None and not task.cancel() and not task.cancelled():
                task.exception()  # the call has ended, so nobody needs it
        self._take = None
        if self._intake is not None:
            self._intake.close()
        self._release()

    def _release(self) -> None:
        """Release any memory quota that this call reserved for a response that it did not send."""
        if self._slot is not None:
            self._slot.release()
            self._slot = None

    async def accept(self) -> None:
        await self._send_headers((*ACCEPTED, (NODE, self._runner.node_id)))

    async def _send_headers(self, metadata: Metadata) -> None:
        """Send the initial metadata in a task that outlives a cancellation of the current one.

        grpcio records them as sent only when the await returns. Otherwise it adds them to the status again,
        which fails, and the caller never gets a status.
        """
        self._headers = spawn(self.context.send_initial_metadata(metadata))
        await asyncio.wait((self._headers,))
        try:
            self._headers.result()
        except grpc.aio.InternalError as error:
            raise CallerGone from error

    def offer_to(self, take: Callable[[bytes], bool]) -> None:
        self._take = take

    def try_write(self, message: bytes) -> bool:
        """Start sending a response, unless one is being sent. Its error is raised by the next operation."""
        if self._writing is not None:
            return False
        try:
            self._check_fresh()
        except Refusal:  # `write` raises it
            return False
        self._writing = spawn(self._write_behind(message))
        return True

    async def _write_behind(self, message: bytes) -> None:
        await self._write(message)
        self._writing = None

    async def _flush(self) -> None:
        if self._headers is not None and not self._headers.done():
            await asyncio.wait((self._headers,))
        if self._writing is not None:
            await self._writing

    async def read_request(self) -> bytes:
        """Return the request of a method that takes exactly one. Raises Refusal, CallerGone."""
        request = await self._read()
        if request is None:
            raise Refusal(Reason.BAD_REQUEST, "expected a request")
        if self._access is not None:
            self._access.check_method()  # the caller may have lost its permissions before it sent the request
        return request

    async def read(self) -> bytes | None:
        message = await self._read()
        while message is not None and self._take is not None and self._take(message):
            message = await self._read()
        return message

    async def _read(self) -> bytes | None:
        try:
            message: object = await (self._intake or self.context).read()
        except grpc.aio.InternalError as error:
            raise CallerGone from error
        if self._access is not None:
            self._access.check_fresh()
        if not isinstance(message, bytes):  # grpc.aio.EOF
            return None
        note_message(message)
        return message

    async def write(self, message: bytes) -> None:
        """Send a response, and wait for HTTP/2 flow control."""
        await self._flush()
        self._check_fresh()
        await self._write(message)

    def _check_fresh(self) -> None:
        if not self.writes.in_doubt:  # a write that was admitted gets its result
            self.caller.check_fresh()

    async def _write(self, message: bytes) -> None:
        if self._intake is not None:
            self._intake.before_write()
        slot, self._slot = self._slot or self._budget.hold(len(message)), None
        slot.sent_to(self.context.peer)
        loop = asyncio.get_running_loop()
        slot.since_s = loop.time()
        try:
            if self._headers is None:
                await self._send_headers(())
            await self.context.write(self.outgoing(message))
        except grpc.aio.InternalError as error:
            raise CallerGone from error
        finally:
            slot.release()
        self._budget.check_pace(loop.time() - slot.since_s)
