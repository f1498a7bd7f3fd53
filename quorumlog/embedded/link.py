"""LocalLink: the client's Link to a node in the same process, and its streams."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

from google.protobuf.message import Message

from quorumlog.client.base.errors import Attempt, ClientClosed, QuorumlogError, Timeout
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Leader, Link, ProduceStream, Response, lost, refusal
from quorumlog.client.grpc.methods import CALLS, STREAMS
from quorumlog.embedded.listener import Cluster, LocalCall, LocalListener
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_PATH, Method
from quorumlog.proto.tasks import spawn


class LocalLink(Link):
    """The client's transport to an in-process node. `listener` is set while the log is open."""

    def __init__(self, log: object = None) -> None:
        """Hold a reference to `log`, so that it stays open while a producer or consumer uses this link."""
        self.listener: LocalListener | None = None
        self._log = log
        self._cluster: Cluster = (None, None)
        self._closed = False

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        self._cluster = (name, cluster_id or None)

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        listener = self._open_listener()
        method, decode = CALLS[request.DESCRIPTOR.full_name]
        try:
            raw = await listener.call(method, request.SerializeToString(), timeout_s, self._cluster)
        except TimeoutError:
            if self._closed:
                raise ClientClosed("the client was closed") from None
            cause = "request timed out"
            raise Timeout(cause, attempts=[Attempt(target.address, cause)]) from None
        except Exception as error:
            raise refusal_for(error, target.address) from error
        leader = listener.leader()
        return Response(decode(raw), Leader._make(leader) if leader is not None else None)

    def open_consume(self, target: Target, request: Message) -> LocalStream:
        method, decode = STREAMS[request.DESCRIPTOR.full_name]
        raw = request.SerializeToString()
        return LocalStream(self._open_listener(), self._cluster, target.address, BY_PATH[method], raw, decode)

    def open_produce(self, target: Target) -> LocalStream:
        return self._open_both_ways(target, Method.PRODUCE_STREAM, service_pb2.ProduceResponse.FromString)

    def open_fetch(self, target: Target) -> LocalStream:
        return self._open_both_ways(target, Method.FETCH_STREAM, service_pb2.FetchStreamResponse.FromString)

    def open_join(self, target: Target) -> LocalStream:
        return self._open_both_ways(target, Method.JOIN_GROUP, service_pb2.GroupMessage.FromString)

    def _open_both_ways(self, target: Target, method: Method, decode: Callable[[bytes], Any]) -> LocalStream:
        return LocalStream(self._open_listener(), self._cluster, target.address, method, b"", decode)

    async def close(self) -> None:
        self._closed = True
        if self.listener is not None:
            self.listener.end_calls()

    def _open_listener(self) -> LocalListener:
        if self.listener is None:
            error = ClientClosed("the log is not open: use it with `async with`, or await connect()")
            error.unsent = True
            raise error
        return self.listener


class Pipe:
    """One direction of a stream.

    - At most one message is buffered: a writer waits until the reader takes the previous one.
    - Messages written before `close` are still delivered.
    """

    def __init__(self) -> None:
        self._messages: deque[bytes] = deque()
        self._changed = Signal()  # wakes writers
        self._reader: asyncio.Future[None] | None = None
        self._closed = False
        # May consume a message in place of a waiting `read`.
        self.offer: Callable[[bytes], bool] | None = None

    @property
    def is_free(self) -> bool:
        """Whether try_write() would succeed."""
        return not self._closed and not self._messages

    async def write(self, message: bytes) -> bool:
        """Send a message; return False if the pipe is closed."""
        while self._messages and not self._closed:
            await self._changed.wait(self._changed.count)
        return self.try_write(message)

    def try_write(self, message: bytes) -> bool:
        """Like `write`, but also return False if the previous message is still unread."""
        if not self.is_free:
            return False
        reader = self._reader
        if reader is None or reader.done():
            self._messages.append(message)
        elif self.offer is None or not self.offer(message):
            self._messages.append(message)
            reader.set_result(None)
        return True

    async def read(self) -> bytes | None:
        """Return the next message, None after the last one."""
        while not self._messages:
            if self._closed:
                return None
            self._reader = asyncio.get_running_loop().create_future()
            await self._reader
        message = self._messages.popleft()
        self._changed.fire()
        return message

    def close(self) -> None:
        """Signal that no more messages follow."""
        self._closed, self.offer = True, None
        self._changed.fire()
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)


class LocalStream(ProduceStream):
    """The client's end of a stream: a ResponseStream and ProduceStream."""

    def __init__(
        self,
        listener: LocalListener,
        cluster: Cluster,
        address: str,
        method: Method,
        request: bytes,
        decode: Callable[[bytes], Any],
    ) -> None:
        """Start a streaming call to the in-process node, which serves it in a new task."""
        self._listener = listener
        self._address = address
        self._decode = decode
        self._call = _StreamCall(listener, cluster)
        self._is_over = False
        self._error: QuorumlogError | None = None  # why it is over
        self._task = spawn(self._serve(method, request))

    async def accepted(self) -> bool:
        await self._call.decided.wait()
        return self._call.is_accepted

    async def read(self) -> Any | None:
        message = await self._call.responses.read()
        if message is not None:
            return self._decode(message)
        if self._error is not None:
            raise self._error
        return None

    async def write(self, request: bytes) -> bool:
        return await self._call.requests.write(request)

    @property
    def is_free(self) -> bool:
        return self._call.requests.is_free

    def put(self, request: bytes) -> None:
        """Pass a request to the in-process node without waiting. Requires `is_free`."""
        is_passed = self._call.requests.try_write(request)
        assert is_passed, "put() requires an open stream with buffer space"

    def cancel(self) -> None:
        self._over(lost(self._address, "the stream was cancelled"))
        self._task.cancel()

    async def _serve(self, method: Method, request: bytes) -> None:
        self._listener.enter(self._end)
        try:
            await self._listener.runner().run(method, request, self._call)
        except Refusal as error:
            self._over(refusal_for(error, self._address))
        else:
            self._over(None)
        finally:
            self._listener.leave(self._end)

    def _end(self) -> None:
        """End the stream because the log has failed or is closing."""
        self._over(refusal_for(self._listener.why_ended(self._call), self._address))
        self._task.cancel()

    def _over(self, error: QuorumlogError | None) -> None:
        if not self._is_over:
            self._is_over = True
            self._error = error
            self._call.end()


class _StreamCall(LocalCall):
    """The node's end of an in-process stream: it reads the requests and writes the responses."""

    def __init__(self, listener: LocalListener, cluster: Cluster) -> None:
        super().__init__(listener, cluster)
        self.requests = Pipe()
        self.responses = Pipe()
        self.decided = asyncio.Event()
        self.is_accepted = False

    async def accept(self) -> None:
        self.is_accepted = True
        self.decided.set()

    async def read(self) -> bytes | None:
        return await self.requests.read()

    async def write(self, message: bytes) -> None:
        if not await self.responses.write(message):
            raise asyncio.CancelledError  # the client has left

    def offer_to(self, take: Callable[[bytes], bool]) -> None:
        self.requests.offer = take

    def try_write(self, message: bytes) -> bool:
        return self.responses.try_write(message)

    def end(self) -> None:
        """End the in-process stream, waking any reader or writer on the client's and the node's side."""
        self.requests.close()
        self.responses.close()
        self.decided.set()


def refusal_for(error: Exception, address: str) -> QuorumlogError:
    """Convert a service's error to the client's error."""
    refused = refused_for(error)
    return refusal(refused.reason.value, refused.message, dict(refused.metadata), address)
