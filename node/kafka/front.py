"""KafkaFront: the ports of the Kafka listener, with the limits on all its connections together."""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from quorumlog.node.config.node_config import Config
from quorumlog.node.kafka.brokers import Brokers
from quorumlog.node.kafka.call import Context
from quorumlog.node.kafka.connection import KafkaConnection
from quorumlog.node.kafka.time_index import TimeIndex
from quorumlog.node.machine.feature_level import KAFKA_LEVEL
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.security.access import Access, Certified
from quorumlog.node.security.certified import Identifier
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.logins import Logins
from quorumlog.node.service.call import ANYONE, Caller
from quorumlog.node.service.response_budget import ResponseBudget
from quorumlog.node.service.services import Services
from quorumlog.node.sockets import STRANGERS_MAX
from quorumlog.proto.protocol import MIB
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from quorumlog.node.security.tls import Certificates

logger = logging.getLogger(__name__)

HELD_BYTES_MAX: Final = 128 * MIB  # of large requests that are arriving or waiting
_LOOK_S: Final = 0.02
_WARN_S: Final = 60.0


class KafkaFront:
    """See the module, node.Front, and Office in connection.py."""

    def __init__(
        self,
        config: Config,
        raft_group: RaftGroup,
        services: Services,
        budget: ResponseBudget,
        grants: Grants,
        certificates: Certificates | None,
        unfit_peers: Callable[[], Awaitable[set[str]]],
    ) -> None:
        assert config.kafka is not None, "this front exists only if it is configured"
        brokers = Brokers(raft_group, config.kafka, unfit_peers)
        self.context = Context(
            config, config.kafka, raft_group, services, budget, brokers, TimeIndex(raft_group)
        )
        self.logins: Logins | None = None  # None: there is no SASL
        self._grants = grants
        self._identifier = None if certificates is None else Identifier(config.cluster)
        tls: Callable[[], ssl.SSLContext] | None = None
        if certificates is not None:
            tls = certificates.accepting if config.login is None else certificates.serving
        positions = range(len(config.kafka.endpoints))
        self._acceptors = [Acceptor(partial(KafkaConnection, self, position), tls) for position in positions]
        self._connections: dict[KafkaConnection, None] = {}
        self._strangers: dict[KafkaConnection, None] = {}  # the oldest first
        self._held: dict[KafkaConnection, int] = {}  # the one that has held bytes for longest first
        self._held_bytes = 0
        self._loop = asyncio.get_running_loop()
        self._is_open = False
        self._warned_s = -_WARN_S

    # node.Front

    async def start(self) -> None:
        """See Front."""
        for acceptor, endpoint in zip(self._acceptors, self.context.kafka.endpoints, strict=True):
            try:
                await acceptor.start(endpoint.listen.host, endpoint.listen.port)
            except OSError as error:
                raise OSError(f"kafka.listen: {endpoint.listen} cannot be bound: {error}") from error

    async def serve(self) -> None:
        """See Front."""
        self._is_open = True

    def drain(self) -> None:
        """See Front: clients learn from the responses that another node leads."""

    async def stop(self, grace_s: float) -> None:
        """See Front."""
        self._is_open = False
        for acceptor in self._acceptors:
            await acceptor.stop()
        until_s = self._loop.time() + grace_s
        while self._connections and self._loop.time() < until_s:
            for connection in [each for each in self._connections if not each.is_busy]:
                connection.transport.close()
            await asyncio.sleep(_LOOK_S)
        for connection in list(self._connections):
            connection.abort()

    def cut(self, peer: str) -> bool:
        """End a connection; return whether it is one of these. In any thread."""
        found = [each for each in list(self._connections) if each.peer == peer]
        for connection in found:
            self._loop.call_soon_threadsafe(connection.abort)
        return bool(found)

    # Office

    def enter(self, connection: KafkaConnection) -> bool:
        """See Office."""
        if 0 < (level := self.context.raft_group.machine.feature_level) < KAFKA_LEVEL:
            self._warn(f"the cluster is at feature level {level}; run `quorumlog cluster upgrade`")
            return False
        if len(self._connections) >= (most := self.context.config.limits.connections):
            self._warn(f"there are {most} connections; see limits.connections")
            return False
        self._connections[connection] = None
        if connection.is_stranger:
            self._strangers[connection] = None
            if len(self._strangers) > STRANGERS_MAX:
                self._drop(next(iter(self._strangers)))
        return self._is_open

    def leave(self, connection: KafkaConnection) -> None:
        """See Office."""
        self._connections.pop(connection, None)
        self._strangers.pop(connection, None)
        self._held_bytes -= self._held.pop(connection, 0)

    def signed_in(self, connection: KafkaConnection) -> None:
        """See Office."""
        self._strangers.pop(connection, None)

    def holds(self, connection: KafkaConnection, size: int) -> None:
        """See Office. Only bytes that have arrived count, so announcing a large frame blocks no one."""
        before = self._held.get(connection, 0)
        if size < before:  # it makes progress, so it is not the next to go
            del self._held[connection]
        if size:
            self._held[connection] = size
        self._held_bytes += size - before
        while self._held_bytes > HELD_BYTES_MAX:
            self._warn(f"unfinished requests take more than {HELD_BYTES_MAX // MIB} MiB")
            self._drop(next(iter(self._held)))

    def caller(self, method: str, proof: Certified | bytes | None, peer: str) -> Caller:
        """See Office. Handlers check the grants, since Kafka wants an error for each topic or group."""
        if self._identifier is None:
            return ANYONE
        certified = proof if isinstance(proof, Certified) else self._identifier.certified(proof or b"", peer)
        access = Access(method, certified, peer, self._grants, None)
        if certified.identity.is_node:
            access.deny("a node is no Kafka client")
        access.check_fresh()
        return access

    def _drop(self, connection: KafkaConnection) -> None:
        self.leave(connection)
        connection.abort()

    def _warn(self, why: str) -> None:
        if self._loop.time() >= self._warned_s + _WARN_S:
            self._warned_s = self._loop.time()
            logger.warning("a Kafka connection is closed: %s", why)
