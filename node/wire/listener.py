"""The fast wire's port, and the limits across all its connections."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import Config, Endpoint
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.requests.call import ANYONE, Caller
from quorumlog.node.requests.external import ExternalView
from quorumlog.node.requests.request_budget import RequestBudget
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.node.requests.runner import CallRunner
from quorumlog.node.security.access import Principal
from quorumlog.node.security.grants import Grants
from quorumlog.node.sockets import TcpListener
from quorumlog.node.wire.connection import NodeConnection
from quorumlog.proto.grpc_names import split_address
from quorumlog.proto.reason import Reason

if TYPE_CHECKING:
    from quorumlog.node.security.tls import Certificates

_FLUSH_S: Final = 0.2  # to send the last frames of streams


class WireListener(TcpListener[NodeConnection]):
    """The listener of the fast wire. Calls beyond `limits.concurrent_calls` are refused with BUSY."""

    def __init__(
        self,
        config: Config,
        runner: CallRunner,
        requests: RequestBudget,
        budget: ResponseBudget,
        statuses: StatusCollector,
        grants: Grants,
        certificates: Certificates | None,
        view: ExternalView,
    ) -> None:
        assert config.wire is not None, "the fast wire listener requires wire.listen to be set"
        super().__init__("wire", config, grants, certificates)
        self.node_id = config.node_id
        self.address = ""  # the bound address
        self.runner = runner
        self.requests = requests
        self.budget = budget
        self._endpoint: Endpoint = config.wire
        self._external, self._view = config.external_wire, view
        self._statuses = statuses

    async def start(self) -> None:
        """Bind the port, and publish its address before a client can ask for it."""
        self.address = await self._listen(self._endpoint.listen, lambda: NodeConnection(self))
        advertised, port = self._endpoint.advertised, split_address(self.address)[1]
        self._statuses.wire_address = str(advertised if advertised.port else advertised.with_port(port))
        if self._external is not None:
            await self._listen(
                self._external.listen, lambda: NodeConnection(self, self._view), "external_listen"
            )

    async def stop(self, grace_s: float) -> None:
        """Stop listening, wait up to `grace_s` for calls in flight, then close all connections."""
        await self._stop_listening()
        tasks = [task for connection in self._connections for task in connection.tasks]
        if tasks:
            await asyncio.wait(tasks, timeout=grace_s)
        for connection in list(self._connections):
            connection.transport.close()
        await asyncio.sleep(_FLUSH_S if self._connections else 0)
        for connection in list(self._connections):
            connection.abort()

    def admit_call(self) -> None:
        """Count a call against the concurrency limit. Call `end_call` later, even if this raises Refusal."""
        has_free_slot = self._has_free_slot
        self._calls_in_flight += 1
        if not self._is_open:
            raise Refusal(Reason.SHUTTING_DOWN, "this node is not accepting requests; retry on another node")
        if not has_free_slot:
            limit = self._limits.concurrent_calls
            raise self.runner.scheduler.shed(f"the node has reached limits.concurrent_calls ({limit})")

    async def authenticate(self, connection: NodeConnection, authorization: str) -> Principal:
        """Authenticate a connection that has no certificate, and return its user. Raises Refusal."""
        assert self.logins is not None, "logins must be enabled to accept a client without a certificate"
        user = await self.logins.authenticate(authorization, connection.peer)
        self.mark_authenticated(connection)
        return user

    def caller(self, method: str, proof: Principal | bytes | None, peer: str) -> Caller:
        """Return the caller if it may call the method. Raises Refusal."""
        if (access := self._access(method, proof, peer)) is None:
            return ANYONE
        access.admit()
        return access
