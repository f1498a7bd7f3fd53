"""WireFront: the port of the fast wire, with the limits on all its connections together."""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from quorumlog.node.config.node_config import Config, Endpoint
from quorumlog.node.peers.status import Statuses
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.security.access import Access, Certified
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.logins import Logins
from quorumlog.node.service.call import ANYONE, Caller
from quorumlog.node.service.response_budget import ResponseBudget
from quorumlog.node.service.runner import CallRunner
from quorumlog.node.sockets import STRANGERS_MAX
from quorumlog.node.wire.connection import NodeConnection
from quorumlog.proto.reason import Reason
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from quorumlog.node.security.certified import Identifier
    from quorumlog.node.security.tls import Certificates

logger = logging.getLogger(__name__)

_LAST_WORDS_S: Final = 0.2  # for the ends of streams to leave


class WireFront:
    """See the module, node.Front, and Office in connection.py."""

    def __init__(
        self,
        config: Config,
        runner: CallRunner,
        budget: ResponseBudget,
        statuses: Statuses,
        grants: Grants,
        certificates: Certificates | None,
    ) -> None:
        assert config.wire is not None, "build makes this front only if it is set"
        self.node_id = config.node_id
        self.address = ""  # where it listens
        self.runner = runner
        self.budget = budget
        self.logins: Logins | None = None  # None: every client needs a certificate
        self._endpoint: Endpoint = config.wire
        self._limits = config.limits
        self._statuses = statuses
        self._grants = grants
        self._identifier: Identifier | None = None
        tls: Callable[[], ssl.SSLContext] | None = None
        if certificates is not None:
            from quorumlog.node.security.certified import Identifier  # here: a node without TLS does without

            self._identifier = Identifier(config.cluster)
            tls = certificates.accepting if config.login is None else certificates.serving
        self._acceptor = Acceptor(lambda: NodeConnection(self), tls)
        self._connections: dict[str, NodeConnection] = {}  # by peer
        self._strangers: dict[NodeConnection, None] = {}  # the oldest first
        self._loop = asyncio.get_running_loop()
        self._under_way = 0
        self._is_open = False

    # node.Front

    async def start(self) -> None:
        """See Front: the address is known before a client can ask for it."""
        listen, advertised = self._endpoint.listen, self._endpoint.advertised
        try:
            self.address = await self._acceptor.start(listen.host, listen.port)
        except OSError as error:
            raise OSError(f"wire.listen: {listen} cannot be bound: {error}") from error
        port = int(self.address.rpartition(":")[2])
        self._statuses.wire_address = str(advertised if advertised.port else advertised.with_port(port))

    async def serve(self) -> None:
        """See Front."""
        self._is_open = True

    def drain(self) -> None:
        """See Front: clients learn from the responses that another node leads."""

    async def stop(self, grace_s: float) -> None:
        """See Front."""
        self._is_open = False
        await self._acceptor.stop()
        tasks = [task for connection in self._connections.values() for task in connection.tasks]
        if tasks:
            await asyncio.wait(tasks, timeout=grace_s)
        for connection in list(self._connections.values()):
            connection.transport.close()
        await asyncio.sleep(_LAST_WORDS_S if self._connections else 0)
        for connection in list(self._connections.values()):
            connection.transport.abort()

    def cut(self, peer: str) -> bool:
        """End a connection; return whether it is one of these. In any thread."""
        connection = self._connections.get(peer)
        if connection is not None:
            self._loop.call_soon_threadsafe(connection.transport.abort)
        return connection is not None

    # Office

    def enter(self, connection: NodeConnection) -> bool:
        """See Office."""
        if len(self._connections) >= self._limits.connections:
            return False
        self._connections[connection.peer] = connection
        if connection.is_stranger:
            self._strangers[connection] = None
            if len(self._strangers) > STRANGERS_MAX:
                oldest = next(iter(self._strangers))
                self.leave(oldest)
                oldest.transport.abort()
        return True

    def leave(self, connection: NodeConnection) -> None:
        """See Office."""
        self._strangers.pop(connection, None)
        if self._connections.get(connection.peer) is connection:
            del self._connections[connection.peer]

    def admit_call(self) -> None:
        """See Office."""
        self._under_way += 1
        if not self._is_open:
            raise Refusal(Reason.SHUTTING_DOWN, "this node does not serve now; go on at another")
        if self._under_way > self._limits.concurrent_calls:
            raise Refusal(Reason.BUSY, f"{self._limits.concurrent_calls} calls are under way")

    def end_call(self) -> None:
        """See Office."""
        self._under_way -= 1

    async def sign_in(self, connection: NodeConnection, authorization: str) -> Certified:
        """See Office."""
        assert self.logins is not None, "TLS demands a certificate otherwise"
        user = await self.logins.sign_in(authorization, connection.peer)
        self._strangers.pop(connection, None)
        return user

    def caller(self, method: str, proof: Certified | bytes | None, peer: str) -> Caller:
        """See Office."""
        if self._identifier is None:
            return ANYONE
        certified = proof if isinstance(proof, Certified) else self._identifier.certified(proof or b"", peer)
        access = Access(method, certified, peer, self._grants, None)
        access.admit()
        return access
