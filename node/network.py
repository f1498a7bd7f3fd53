"""Creates the network listeners of a server node."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from quorumlog.node.config.node_config import Config
from quorumlog.node.grpc.auth import AuthInterceptor
from quorumlog.node.grpc.call import GrpcCall
from quorumlog.node.grpc.forwarding import ForwardingListener
from quorumlog.node.grpc.listener import GrpcListener, open_external_port, open_port
from quorumlog.node.grpc.login import LoginListener
from quorumlog.node.grpc.reflection import reflect
from quorumlog.node.node import Listener
from quorumlog.node.peers.pipeline_server import PipelineServer
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.external import ExternalView, LoginView
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.logins import Logins
from quorumlog.node.service.services import Services
from quorumlog.node.wire.listener import WireListener

if TYPE_CHECKING:
    from quorumlog.node.http.listener import HttpListener
    from quorumlog.node.kafka.listener import KafkaListener
    from quorumlog.node.security.tls import Certificates


class Network:
    """Creates the network listeners of a server node: gRPC, fast wire, Kafka and HTTP.

    It binds the client port before the data directory is opened, because Raft tells the peers that port.
    """

    def __init__(self, config: Config) -> None:
        """Bind the gRPC ports. Raises ConfigError, OSError."""
        self._config = config
        self.certificates: Certificates | None = None
        if config.tls is not None:
            from quorumlog.node.security.tls import Certificates  # imported late: only TLS needs it

            self.certificates = Certificates(config.tls, config.cluster, config.node_id)
        self._grants = Grants(config.grants)
        self._wire: WireListener | None = None
        self._kafka: KafkaListener | None = None
        self._http: HttpListener | None = None
        self._raft_group: RaftGroup | None = None  # set by `listeners`, after the port is bound
        self._port = open_port(config, self._new_interceptor(), self.certificates)
        self.address = self._port.address
        servers = [self._port.server]
        self._external = open_external_port(config, self._new_interceptor(), self.certificates)
        if self._external is not None:
            servers.append(self._external.server)
        self._login: LoginListener | None = None
        if config.login is not None and self.certificates is not None:
            self._login = LoginListener(config, self._grants, self.certificates)
            servers.append(self._login.port.server)
        reflect(servers)

    def _new_interceptor(self) -> AuthInterceptor | None:
        """Each server needs its own: it caches that server's handlers, which name the server's addresses."""
        if self.certificates is None:
            return None
        return AuthInterceptor(self._config.cluster, self._grants, self._is_member)

    def listeners(
        self, raft_group: RaftGroup, services: Services, statuses: StatusCollector
    ) -> list[Listener]:
        self._raft_group = raft_group
        self._grants.follow(raft_group)
        config, runner = self._config, services.runner
        budget = ResponseBudget(config.limits.write_timeout_s, self._disconnect, raft_group.sizes.responses)
        grpc_listener = GrpcListener(self._port, runner, raft_group, budget)
        pipelines = PipelineServer(runner, services.admission.memory, config.limits.concurrent_calls)
        new_call = partial(GrpcCall, budget=budget, runner=runner)
        forwarding = ForwardingListener(self._port.server, pipelines, new_call, self._is_member)
        listeners: list[Listener] = [forwarding, grpc_listener]  # they stop in this order
        view = ExternalView(raft_group.consensus)
        if self._external is not None:
            grpc_listener.add_external(self._external, view)
        if config.wire is not None:
            self._wire = WireListener(
                config,
                runner,
                services.admission.memory,
                budget,
                statuses,
                self._grants,
                self.certificates,
                view,
            )
            listeners.append(self._wire)
        if self._login is not None:
            grpc_listener.add_to(self._login.port, LoginView(raft_group.consensus))
            statuses.login_address = str(self._login.port.address)
            if self._wire is not None:
                self._wire.logins = self._login.logins
            listeners.append(self._login)
        if config.kafka is not None:
            from quorumlog.node.kafka.listener import KafkaListener  # imported late: it needs an extra

            self._kafka = KafkaListener(
                config, raft_group, services, budget, self._grants, self.certificates, statuses.unready_peers
            )
            if self._login is not None:
                self._kafka.logins = self._login.logins
            elif config.kafka.sasl_plaintext:
                self._kafka.logins = Logins(self._grants)
            listeners.append(self._kafka)
        if config.http is not None:
            from quorumlog.node.http.listener import HttpListener  # imported late to save memory

            self._http = HttpListener(
                config, raft_group, services, statuses, budget, self._grants, self.certificates
            )
            listeners.append(self._http)
        if (kept_bytes := config.audit_topic_bytes) is not None:
            from quorumlog.node.security.audit_topic import AuditTopic

            # Last, so that it stops after the last call.
            listeners.append(AuditTopic(config.node_id, kept_bytes, raft_group, services.produce.produce))
        return listeners

    def _disconnect(self, peer: str) -> None:
        """Close the connection of a client that does not read its responses. Thread-safe."""
        if not any(
            listener.disconnect(peer)
            for listener in (self._wire, self._kafka, self._http)
            if listener is not None
        ):
            for port in filter(None, (self._port, self._external, self._login.port if self._login else None)):
                port.disconnect(peer)

    def _is_member(self, node_id: str) -> bool:
        return self._raft_group is not None and node_id in self._raft_group.consensus.members
