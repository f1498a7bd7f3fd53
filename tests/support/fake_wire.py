"""FakeWire: the methods of a FakeNode over the fast wire. The port and its connections are the real ones."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NoReturn

from quorumlog.local.addresses import free_ports
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.memory_sizes import MemorySizes
from quorumlog.node.requests.admission import Admission
from quorumlog.node.requests.call import ANYONE, Call, Caller, CallerGone, Handler, StreamCall
from quorumlog.node.requests.request_budget import RequestBudget
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.node.requests.runner import CallRunner
from quorumlog.node.wire.connection import NodeConnection
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_PATH, Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.wire.frames import Kind
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from tests.support.fake_node import FakeNode, Refused

_Work = Callable[[Any, "WireContext"], Any]


def runner_of(handlers: dict[Method, Any], leader: tuple[str, str] | None = None) -> CallRunner:
    """Return a real runner for these handlers, which admits callers of any cluster and has no quotas."""
    leader_id, address = leader or (None, None)
    consensus = SimpleNamespace(leader_id=leader_id, leader_client_address=address, catch_up=lambda: None)
    consensus.on_applied = []
    machine = SimpleNamespace(quotas=(), birth_id=b"", applied_index=0)
    raft_group: Any = SimpleNamespace(consensus=consensus, machine=machine)
    raft_group.sizes = MemorySizes.of(1 << 30)
    runner: Any = CallRunner(raft_group, "", handlers, Admission(raft_group))
    runner.admit = lambda cluster, cluster_id, method: None
    return runner


class WireContext:
    """What the servicers of a FakeNode see of a call."""

    def __init__(self, call: Call, wire: FakeWire) -> None:
        self._call = call
        self._wire = wire

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return () if self._call.may_forward else (("x-no-forward", "1"),)

    async def send_initial_metadata(self, _: object) -> None:
        assert hasattr(self._call, "accept")
        await self._call.accept()

    def set_code(self, code: object) -> None:
        """A servicer without the method calls it, then raises NotImplementedError."""

    set_details = set_code

    def refuse(self, refused: Refused) -> NoReturn:
        """End the call; without a reason the connection breaks."""
        if not refused.reason:
            self._wire.break_connections()
            raise CallerGone
        reason = Reason.said(refused.reason, refused.code.value[0])
        raise Refusal(reason, refused.message, **refused.metadata)


class SleepyConnection(NodeConnection):
    """A node that is asleep answers no pings either."""

    def received(self, frame):
        if frame[0] != Kind.PING or not self.listener._node.asleep:
            super().received(frame)


class FakeWire:
    """A fast wire listener for a fake node."""

    def __init__(self, node: FakeNode, *servicers: object) -> None:
        self.address = ""
        self.node_id = node.node_id
        self.handlers: dict[Method, Handler] = {}
        self.runner = runner_of(self.handlers)
        self.budget = ResponseBudget(60.0, lambda _: None, 64 << 20)
        self.requests = RequestBudget(128 << 20)
        self._node = node
        self._acceptor: Acceptor | None = None
        self._connections: set[NodeConnection] = set()
        for servicer in servicers:
            self._add(servicer)

    async def start(self) -> None:
        """Serve, at the same port as before if there was one."""
        port = int(self.address.rpartition(":")[2]) if self.address else free_ports(1)[0]
        self._acceptor = Acceptor(lambda: SleepyConnection(self), None)
        self.address = await self._acceptor.start("127.0.0.1", port)

    async def stop(self) -> None:
        """Break all connections."""
        if self._acceptor is not None:
            await self._acceptor.stop()
        self.break_connections()

    def break_connections(self) -> None:
        """Lose what is under way."""
        for connection in list(self._connections):
            connection.transport.abort()

    # What a connection needs from its listener.

    def register(self, connection: NodeConnection) -> bool:
        self._connections.add(connection)
        return True

    def unregister(self, connection: NodeConnection) -> None:
        self._connections.discard(connection)

    def admit_call(self) -> None:
        """There is room."""

    end_call = admit_call

    def caller(self, method: str, certificate: bytes | None, peer: str) -> Caller:
        return ANYONE

    # The methods of the servicers.

    def _add(self, servicer: object) -> None:
        for service in service_pb2.DESCRIPTOR.services_by_name.values():
            for method in service.methods:
                work = getattr(servicer, method.name, None)
                if work is None:
                    continue
                path = BY_PATH[f"/{service.full_name}/{method.name}"]
                kind = getattr(service_pb2, method.input_type.name)
                if method.client_streaming:
                    self.handlers[path] = self._both(method.name, kind, work)
                elif method.server_streaming:
                    self.handlers[path] = self._stream(method.name, kind, work)
                else:
                    self.handlers[path] = self._unary(method.name, kind, work)

    async def _arrive(self, name: str) -> None:
        self._node.arrived.append(name)
        if self._node.asleep:
            await asyncio.Event().wait()

    def _unary(self, name: str, kind: Any, work: _Work) -> Callable[[bytes, Call], Awaitable[bytes]]:
        async def answer(raw: bytes, call: Call) -> bytes:
            await self._arrive(name)
            try:
                response = await work(kind.FromString(raw), WireContext(call, self))
            except NotImplementedError:
                raise Refusal(Reason.UNSUPPORTED, name) from None
            encoded: bytes = response.SerializeToString()
            return encoded

        return answer

    def _stream(self, name: str, kind: Any, work: _Work) -> Callable[[bytes, StreamCall], Awaitable[None]]:
        async def answer(raw: bytes, call: StreamCall) -> None:
            await self._arrive(name)
            async for response in work(kind.FromString(raw), WireContext(call, self)):
                await call.write(response.SerializeToString())

        return answer

    def _both(self, name: str, kind: Any, work: _Work) -> Handler:
        async def answer(_raw: bytes, call: StreamCall) -> None:
            async def requests() -> Any:
                while (raw := await call.read()) is not None:
                    yield kind.FromString(raw)

            await self._arrive(name)
            async for response in work(requests(), WireContext(call, self)):
                await call.write(response.SerializeToString())

        return answer
