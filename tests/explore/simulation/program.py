"""A program that uses the real client: only its link is simulated."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.connection import Connection, ConnectionOptions
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Leader, Link, ProduceStream, Response, lost
from quorumlog.client.grpc.methods import CALLS, STREAMS
from quorumlog.client.producer.options import ProducerOptions
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.proto import service_pb2
from tests.explore.simulation.api import OpenCall, label_of
from tests.explore.simulation.events import get_running
from tests.explore.simulation.loop import SimulatedLoop

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

ATTEMPT_TIMEOUT_MS = 2_000


class SimulatedStream(ProduceStream):
    """See client.connection.link.ProduceStream."""

    def __init__(self, call: OpenCall, decode: Callable[[bytes], Any]) -> None:
        self._call = call
        self._decode = decode

    async def accepted(self) -> bool:
        """See ResponseStream."""
        await self._call.decided.wait()
        return self._call.is_accepted

    async def read(self) -> Any | None:
        """See ResponseStream."""
        answer, _ = await self._call.arrived.get()
        if isinstance(answer, QuorumlogError):
            raise answer
        return None if answer is None else self._decode(answer)

    async def write(self, request: bytes) -> bool:
        """See ProduceStream."""
        if not self._call.ended:
            self._call.send(request)
        return not self._call.ended

    @property
    def is_free(self) -> bool:
        """See ProduceStream."""
        return not self._call.ended

    def put(self, request: bytes) -> None:
        """See ProduceStream."""
        self._call.send(request)

    def cancel(self) -> None:
        """See ResponseStream."""
        if not self._call.ended:
            self._call.arrived.put_nowait(
                (lost(f"{self._call.node.name}:9650", "the stream was cancelled"), None)
            )
            self._call.decided.set()
        self._call.cancel()


class SimulatedLink(Link):
    """See client.connection.link.Link. With an `origin`, the faults between programs and nodes spare it."""

    def __init__(self, cluster: Cluster, origin: str = "") -> None:
        self._cluster = cluster
        self._origin = origin

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        """See Link: there is one cluster."""

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        """See Link."""
        path, decode = CALLS[request.DESCRIPTOR.full_name]
        try:
            answer, leader = await self._cluster.calls.unary(
                get_running(),
                target.address,
                label_of(path),
                request.SerializeToString(),
                timeout_s,
                no_forward=target.no_forward,
                origin=self._origin,
            )
        except errors.OutcomeUnknown as error:
            if error.answered:
                raise
            raise errors.Timeout(error.message, attempts=error.attempts) from None
        return Response(decode(answer), Leader._make(leader) if leader is not None else None)

    def open_consume(self, target: Target, request: Message) -> SimulatedStream:
        """See Link."""
        path, decode = STREAMS[request.DESCRIPTOR.full_name]
        return self._open(target, label_of(path), request.SerializeToString(), decode)

    def open_produce(self, target: Target) -> SimulatedStream:
        """See Link."""
        return self._open(target, "ProduceStream", b"", service_pb2.ProduceResponse.FromString)

    def open_fetch(self, target: Target) -> SimulatedStream:
        """See Link."""
        return self._open(target, "FetchStream", b"", service_pb2.FetchStreamResponse.FromString)

    def open_join(self, target: Target) -> SimulatedStream:
        """See Link."""
        return self._open(target, "Join", b"", service_pb2.GroupMessage.FromString)

    def _open(
        self, target: Target, method: str, raw: bytes, decode: Callable[[bytes], Any]
    ) -> SimulatedStream:
        call = self._cluster.calls.begin(
            get_running(), target.address, method, raw, no_forward=target.no_forward, origin=self._origin
        )
        return SimulatedStream(call, decode)

    async def close(self) -> None:
        """See Link."""


class SimulatedProducer(AsyncProducer[bytes, bytes]):
    """The real producer, but a process that is killed does not speak of its records."""

    @property
    def _has_pending(self) -> bool:
        return False

    def _report_unclosed(self) -> None:
        """See AsyncProducer."""


class SimulatedClient(AsyncClient):
    """The real client, connected to a simulated cluster."""

    _shared_producer = cached_property(lambda self: SimulatedProducer(self._connection, ProducerOptions()))

    def __init__(self, cluster: Cluster, addresses: list[str]) -> None:
        options = ConnectionOptions(addresses, attempt_timeout_ms=ATTEMPT_TIMEOUT_MS)
        self._connection = Connection(options, SimulatedLink(cluster))


class Program:
    """A process with a client, which can be killed or paused like any other."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.loop = SimulatedLoop(cluster.events)
        cluster.loops.append(self.loop)
        self.random = random.Random(cluster.random.random())
        addresses = [f"{node}:9650" for node in cluster.names]
        self.random.shuffle(addresses)
        self.client = SimulatedClient(cluster, addresses)
        self.client._connection.nodes_age_s = 3.0  # members are replaced within seconds here
