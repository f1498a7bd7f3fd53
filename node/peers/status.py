"""The status of this node and its peers, for the Cluster service, /status and the metrics."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

import grpc

from quorumlog.node.base.session_tokens import RAFT_GROUP
from quorumlog.node.config.node_config import Config
from quorumlog.node.peers.channels import Channels
from quorumlog.node.peers.forwarding import NO_FORWARD, OWNER
from quorumlog.node.peers.router import UnaryCallable
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.admission import Admission
from quorumlog.node.service.cluster import sorted_members
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.release import RELEASE
from quorumlog.raft.base.status import PeerState, Role

_FIGURES_S = 1.0  # how long a sample for the status page waits for a peer


class StatusCollector:
    """Implements StatusSource: collects the status of this node and its peers."""

    def __init__(
        self,
        raft_group: RaftGroup,
        channels: Channels,
        config: Config,
        client_address: str,
        describe_host: Callable[[service_pb2.NodeStatus], None] | None = None,
    ) -> None:
        """Set up this node's status reports. `describe_host`, if given, adds disk and clock statistics."""
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._encryption = raft_group.encryption
        self._readiness = raft_group.readiness
        self._resources = raft_group.resources
        self._external_address = str(config.external or "")
        self._channels = channels
        self._config = config
        self._client_address = client_address
        self._describe_host = describe_host
        self._started = time.monotonic()
        self.version = RELEASE
        self.http_address = ""  # advertised; empty: nothing is served over HTTP
        self.wire_address = ""  # advertised; empty if the fast wire is off
        self.login_address = ""  # advertised; empty if the login port is off
        self.level_supported_since_s: float | None = None  # wall-clock time; None: the level is pinned
        self.admission: Admission | None = None  # set once the services exist, which need this collector

    @property
    def sync_policy(self) -> str:
        """The replicated sync policy: always, interval or os."""
        return entry_pb2.SyncPolicy.Name(self._machine.sync_policy).removeprefix("SYNC_").lower()

    async def gather(self, timeout_s: float | None) -> service_pb2.StatusResponse:
        """Return the status of all nodes, or only of this node if `timeout_s` is None."""
        nodes, levels = [self.own()], [self._machine.feature_level]
        if timeout_s is not None:
            asking = (self._ask(peer, timeout_s) for peer in self._consensus.peers.values())
            for node, level in await asyncio.gather(*asking):
                nodes.append(node)
                levels.append(level)
            _complete_lags(nodes)
        nodes.sort(key=lambda node: node.node_id)
        logins = {peer.client_address: peer.login_address for peer in self._consensus.peers.values()}
        logins[self._client_address] = self.login_address
        term, leader_id = self._consensus.term, self._consensus.leader_id or ""
        if not leader_id and self._consensus.why_not_voting:  # a removed node hears of no election
            leaders = ((node.term, node.node_id) for node in nodes if node.role == Role.LEADER)
            term, leader_id = max([(term, ""), *leaders])
        return service_pb2.StatusResponse(
            cluster=self._config.cluster,
            leader_id=leader_id,
            term=term,
            nodes=nodes,
            sync_policy=entry_pb2.SyncPolicy.Name(self._machine.sync_policy),
            cluster_id=self._machine.birth_id,
            raft_group=RAFT_GROUP,
            feature_level=max(levels),  # it never falls, and this node may not have applied an upgrade yet
            login_addresses={client: login for client, login in logins.items() if client and login},
            stale=bool(self._readiness.why_unready),
            addresses=self._addresses(),
        )

    def _addresses(self) -> list[service_pb2.NodeAddresses]:
        rows = [(self._consensus.node_id, self._client_address, self._external_address)]
        rows += [
            (name, peer.client_address or "", peer.external_address)
            for name, peer in self._consensus.peers.items()
        ]
        return [
            service_pb2.NodeAddresses(
                node_id=node_id,
                client=client,
                external=external,
                wire=self._consensus.listeners_of(node_id).get("wire", ""),
            )
            for node_id, client, external in sorted(rows)
        ]

    def own(self) -> service_pb2.NodeStatus:
        """Return this node's status: its role, log positions, alarms and addresses."""
        status = self._consensus.status()
        by_id = sorted(status.peers.values(), key=lambda peer: peer.node_id)
        syncs = self._consensus.counters().syncs
        message = service_pb2.NodeStatus(
            node_id=status.node_id,
            client_address=self._client_address,
            peer_address=str(self._config.peer.advertised),
            reachable=True,
            role=status.role.value,
            term=status.term,
            leader_id=status.leader_id or "",
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            log_start=status.first_index,
            log_end=status.last_index,
            durable_index=status.durable_index,
            peers=[_peer_status(peer, status.last_index) for peer in by_id],
            log_bytes=status.log_bytes,
            segments=status.segments,
            version=self.version,
            uptime_ms=int((time.monotonic() - self._started) * 1000),
            alarms=sorted(status.alarms),
            members=sorted_members(self._consensus.members),
            not_voting=self._consensus.why_not_voting or "",
            stale=self._readiness.why_stale,
            cluster_id=self._machine.birth_id,
            external_address=self._external_address,
            http_address=self.http_address,
            wire_address=self.wire_address,
            kafka_addresses=self._config.kafka.advertised if self._config.kafka is not None else (),
            fsync_count=sum(syncs.counts),
            fsync_p50_us=round(syncs.quantile_s(0.5) * 1e6),
            fsync_p99_us=round(syncs.quantile_s(0.99) * 1e6),
            feature_level_max=self._machine.newest_feature_level,
            key_ids=[f"{each:08x}" for each in self._encryption.keyring.ids],
            key_id=f"{self._encryption.key_id:08x}" if self._encryption.key_id else "",
            topics_to_rewrite=self._machine.redactions.rotating_count,
            shortages=self._resources.shortages,
        )
        if (since_s := self.level_supported_since_s) is not None:
            message.feature_level_supported_ms = max(0, int((time.time() - since_s) * 1000))
        if self.admission is not None:
            memory, scheduler = self.admission.memory, self.admission.scheduler
            message.request_budget_bytes = memory.limit_bytes
            message.request_bytes = memory.used_bytes
            message.requests_waiting = memory.waiting_count
            message.queue_delay_us = round(scheduler.delay_s * 1e6)
            message.shed_count = scheduler.shed_count
        if self._describe_host is not None:
            self._describe_host(message)
        return message

    async def figures_of_peers(self) -> dict[str, service_pb2.Figures]:
        """Return the read traffic and queue counts of each peer that responds in time, by node id."""
        request = service_pb2.StatusRequest(local=True, with_figures=True)
        return {node_id: status.figures for node_id, status in (await self._ask_connected(request)).items()}

    async def unready_peers(self) -> set[str]:
        """Return the ids of the peers that are stale or do not respond in time."""
        found = await self._ask_connected(service_pb2.StatusRequest(local=True))
        return {node_id for node_id in self._consensus.peers if node_id not in found or found[node_id].stale}

    async def _ask_connected(
        self, request: service_pb2.StatusRequest
    ) -> dict[str, service_pb2.StatusResponse]:
        found = {}

        async def ask(node_id: str, address: str) -> None:
            with suppress(grpc.aio.AioRpcError):
                found[node_id] = await self._status_at(address, request, _FIGURES_S)

        peers = [peer for peer in self._consensus.peers.values() if peer.connected]
        await asyncio.gather(
            *(ask(each.node_id, each.client_address) for each in peers if each.client_address)
        )
        return found

    async def _status_at(
        self, address: str, request: service_pb2.StatusRequest, timeout_s: float
    ) -> service_pb2.StatusResponse:
        """Request a node's status. Retry once: a broken idle connection fails the first call that uses it.

        The retry has its own channel, because gRPC may still route calls to the connection that just failed.
        """
        deadline = Deadline.after(timeout_s)
        # The caller may hold request memory here, so the peer must not make this call wait for its own.
        from_node = (NO_FORWARD, "1"), (OWNER, self._client_address)

        async def call(channel: grpc.aio.Channel) -> service_pb2.StatusResponse:
            method: UnaryCallable = channel.unary_unary(Method.STATUS)
            response = await method(request.SerializeToString(), timeout=deadline.left_s, metadata=from_node)
            return service_pb2.StatusResponse.FromString(response)

        shared = await self._channels.to(address, timeout_s)
        is_known_down = shared.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE
        try:
            return await call(shared)
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE or is_known_down or deadline.is_over:
                raise
        async with await self._channels.open(address, deadline.left_s) as channel:
            return await call(channel)

    async def _ask(self, peer: PeerState, timeout_s: float) -> tuple[service_pb2.NodeStatus, int]:
        """Return a peer's status and the feature level that it has applied."""
        if peer.client_address is None:
            return _unreachable(peer, "never connected to this node, so its client address is not known"), 0
        try:
            status = await self._status_at(
                peer.client_address, service_pb2.StatusRequest(local=True), timeout_s
            )
        except grpc.aio.AioRpcError as error:
            return _unreachable(peer, _why_no_status(peer, error.code())), 0
        (node,) = status.nodes
        return node, status.feature_level if status.cluster_id == self._machine.birth_id else 0


def lag_of(peer: PeerState, last_index: int) -> int | None:
    """Return a peer's replication lag in entries, or None if it is unknown.

    Only the leader knows it, once the peer has acknowledged an entry or needs a snapshot to replace its log.
    """
    is_known = peer.match_index > 0 or peer.state == "snapshot"
    return max(0, last_index - peer.match_index) if is_known else None


def _complete_lags(nodes: Sequence[service_pb2.NodeStatus]) -> None:
    """Fill in the lags that a leader does not know from the commit indexes that its peers report."""
    for leader in (node for node in nodes if node.role == Role.LEADER and node.cluster_id):
        commits = {node.node_id: node.commit_index for node in nodes if node.cluster_id == leader.cluster_id}
        for peer in leader.peers:
            if peer.lag_unknown and peer.node_id in commits:
                peer.lag, peer.lag_unknown = max(0, leader.log_end - commits[peer.node_id]), False


def _peer_status(peer: PeerState, last_index: int) -> service_pb2.PeerStatus:
    lag = lag_of(peer, last_index)
    bound = last_index if peer.state else 0  # a reader that ignores `lag_unknown` sees a lag
    return service_pb2.PeerStatus(
        node_id=peer.node_id,
        connected=peer.connected,
        state=peer.state,
        match_index=peer.match_index,
        lag=bound if lag is None else lag,
        lag_unknown=lag is None,
        refused=peer.refused,
    )


def _why_no_status(peer: PeerState, code: grpc.StatusCode) -> str:
    """Say what a failed status request means to an operator."""
    match code:
        case grpc.StatusCode.UNAVAILABLE if peer.connected:
            return "no connection to its client port: check client.advertised, the firewall and TLS"
        case grpc.StatusCode.UNAVAILABLE:
            return "no connection: the node is down or cut off"
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return "no response in time: the node is down, frozen, overloaded or cut off"
        case grpc.StatusCode.RESOURCE_EXHAUSTED | grpc.StatusCode.CANCELLED:
            return "the node is overloaded or stopping"
        case grpc.StatusCode.UNAUTHENTICATED | grpc.StatusCode.PERMISSION_DENIED:
            return "the node refuses its peer: check the certificates and the list of members"
        case grpc.StatusCode.UNIMPLEMENTED:
            return "another service responds at the node's client address"
        case _:
            return "the node did not report its status: see its log"


def _unreachable(peer: PeerState, why: str) -> service_pb2.NodeStatus:
    return service_pb2.NodeStatus(
        node_id=peer.node_id,
        client_address=peer.client_address or "",
        peer_address=peer.peer_address,
        http_address=peer.http_address,
        external_address=peer.external_address,
        reachable=False,
        error=why,
    )
