"""LocalLink: the client's Link to a node in the same process."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.message import Message

from quorumlog.client.base.errors import Attempt, ClientClosed, Timeout
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Leader, Response
from quorumlog.client.grpc.methods import CALLS, STREAMS
from quorumlog.embedded.front import Cluster, LocalFront
from quorumlog.embedded.stream import LocalStream, refusal_for
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_PATH, Method


class LocalLink:
    """A Link to an in-process node. `front` is set while the log is open."""

    def __init__(self, log: object = None) -> None:
        """The link keeps `log` open for as long as a producer or consumer holds it."""
        self.front: LocalFront | None = None
        self._log = log
        self._cluster: Cluster = (None, None)
        self._closed = False

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        self._cluster = (name, cluster_id or None)

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        front = self._open_front()
        method, decode = CALLS[request.DESCRIPTOR.full_name]
        try:
            raw = await front.call(method, request.SerializeToString(), timeout_s, self._cluster)
        except TimeoutError:
            if self._closed:
                raise ClientClosed("the client was closed") from None
            cause = "request timed out"
            raise Timeout(cause, attempts=[Attempt(target.address, cause)]) from None
        except Exception as error:
            raise refusal_for(error, target.address) from error
        leader = front.leader()
        return Response(decode(raw), Leader._make(leader) if leader is not None else None)

    def open_consume(self, target: Target, request: Message) -> LocalStream:
        method, decode = STREAMS[request.DESCRIPTOR.full_name]
        raw = request.SerializeToString()
        return LocalStream(self._open_front(), self._cluster, target.address, BY_PATH[method], raw, decode)

    def open_produce(self, target: Target) -> LocalStream:
        return self._open_both_ways(target, Method.PRODUCE_STREAM, service_pb2.ProduceResponse.FromString)

    def open_join(self, target: Target) -> LocalStream:
        return self._open_both_ways(target, Method.JOIN_GROUP, service_pb2.GroupMessage.FromString)

    def _open_both_ways(self, target: Target, method: Method, decode: Callable[[bytes], Any]) -> LocalStream:
        return LocalStream(self._open_front(), self._cluster, target.address, method, b"", decode)

    async def close(self) -> None:
        self._closed = True
        if self.front is not None:
            self.front.end_calls()

    def _open_front(self) -> LocalFront:
        if self.front is None:
            raise ClientClosed("the log is not open: use it with `async with`, or await connect()")
        return self.front
