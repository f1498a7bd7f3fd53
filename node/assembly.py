"""Builds a node from its configuration: directory -> log -> machine -> consensus -> services -> listeners.

Local failures surface here, before the node joins the cluster.
"""

from __future__ import annotations

import logging
import secrets
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from typing import TYPE_CHECKING

from quorumlog.node.base.threads import DirectoryExecutor, finish_in_thread
from quorumlog.node.config.data_directory import NodeDirectory, open_directory, why_copies_go_unnoticed
from quorumlog.node.config.level_support import supported_since_s
from quorumlog.node.config.node_config import Config, ConfigError
from quorumlog.node.config.parse import Address
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.network import Network
from quorumlog.node.node import ListenerProvider, Node, Parts
from quorumlog.node.observe.host import Host
from quorumlog.node.peers.channels import Channels
from quorumlog.node.peers.member_relay import MemberRelay
from quorumlog.node.peers.reachability import why_unreachable
from quorumlog.node.peers.router import Router
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.services import Services
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.consensus import Consensus
from quorumlog.storage.disk.files import locked_directory
from quorumlog.storage.format.keyring import NO_KEYS, BadKeys, Keyring
from quorumlog.storage.log import Log, LogOptions

if TYPE_CHECKING:
    from quorumlog.node.security.tls import Certificates
    from quorumlog.node.tracing.node_tracer import NodeTracer

logger = logging.getLogger(__name__)

# Threads read batch bodies, because a cold disk takes milliseconds. More would only contend for the GIL.
_READ_THREADS = 2
# A write waits for a leader for the duration of this many elections.
_ELECTIONS = 2

MakeConsensus = Callable[[Config, LogMachine, Log, NodeDirectory, Address], Awaitable[Consensus]]


async def assemble(
    config: Config, make: MakeConsensus | None = None, provider: ListenerProvider | None = None
) -> Node:
    """Open the data directory and build a node. Its client port is bound, but does not serve yet.

    `make` replaces make_consensus, the factory of the Raft implementation. `provider` replaces the factory of
    the network listeners. Raises DirectoryRefused, StorageError, CorruptHardState, ConfigError, OSError.
    """
    keyring = await _load_keys(config)
    provider = provider or Network(config)
    async with AsyncExitStack() as on_failure:
        with ExitStack() as lock:  # `node-id` is read or written before the log takes its own lock

            def open_files() -> tuple[NodeDirectory, Log]:
                lock.enter_context(locked_directory(config.data))
                directory = open_directory(config.data, config.node_id, config.cluster)
                on_failure.callback(directory.files.release)
                log = _open_log(config, directory)
                on_failure.push_async_callback(finish_in_thread, log.close)
                _warn_if_open_to_others(directory)
                return directory, log

            directory, log = await finish_in_thread(open_files)
            # The log updates the offset indexes when segments are deleted or replaced.
            machine = LogMachine(log.offset_indexes)
            make = make or partial(make_consensus, certificates=provider.certificates)
            consensus = await make(config, machine, log, directory, provider.address)
            on_failure.push_async_callback(consensus.stop)
            since_s = None
            if isinstance(provider, Network) and not config.pin_feature_level:
                level, count = machine.newest_feature_level, directory.start_count
                since_s = await finish_in_thread(partial(supported_since_s, directory.path, level, count))
            node = _assemble(config, provider, keyring, consensus, machine, log, since_s)
        on_failure.pop_all()
    return node


def _assemble(
    config: Config,
    provider: ListenerProvider,
    keyring: Keyring,
    consensus: Consensus,
    machine: LogMachine,
    log: Log,
    level_supported_since_s: float | None,
) -> Node:
    certificates, address = provider.certificates, provider.address
    executor = DirectoryExecutor(log.directory_lock, _READ_THREADS, "read")
    leader_wait_s = _ELECTIONS * config.raft.election_timeout_s_max
    raft_group = RaftGroup(consensus, machine, log, executor, leader_wait_s, config.limits.resources)
    raft_group.encryption.keyring = keyring
    raft_group.may_tier = isinstance(provider, Network)
    raft_group.tracer = tracer_of(config.node_id)
    channels = Channels(certificates.channel_credentials if certificates is not None else None)
    router = Router(raft_group, channels, config.limits.produce_timeout_s)
    describe_host = Host(config.data, certificates).describe
    statuses = StatusCollector(raft_group, channels, config, str(address), describe_host)
    statuses.level_supported_since_s = level_supported_since_s
    members = MemberRelay(config.node_id, consensus, channels)
    services = Services(config, raft_group, router, statuses, why_unreachable, members.routed)
    listeners = provider.listeners(raft_group, services, statuses)
    return Node(config, Parts(raft_group, services, router, channels, statuses, listeners, executor), address)


async def make_consensus(
    config: Config,
    machine: LogMachine,
    log: Log,
    directory: NodeDirectory,
    client_address: Address,
    *,
    certificates: Certificates | None,
    fatal: Callable[[int, str], None] | None = None,
) -> Consensus:
    """Create this node's consensus without starting it.

    An embedded node passes `fatal`, a callback for errors that would otherwise exit the process. Such a node
    has no peer port.
    """
    hard_state = await finish_in_thread(partial(directory.open_hard_state, log, refuse_copies=fatal is None))
    if fatal is None and (unnoticed := why_copies_go_unnoticed(directory.path)):
        logger.warning(
            "this node would not notice if its data directory %s were replaced with an old copy: %s",
            directory.path,
            unnoticed,
        )
    raft_config = raft_config_of(config, directory, client_address, certificates, has_peers=fatal is None)
    return Consensus(raft_config, log, machine, hard_state, fatal=fatal)


def raft_config_of(
    config: Config,
    directory: NodeDirectory,
    client_address: Address,
    certificates: Certificates | None,
    *,
    has_peers: bool,
) -> RaftConfig:
    """Return the settings of this node's consensus."""
    sizes = config.limits.sizes
    return RaftConfig(
        node_id=config.node_id,
        members={node_id: str(address) for node_id, address in config.members.items()},
        cluster_id=config.cluster_id,
        directory_id=directory.directory_id,
        listen=str(config.peer.listen) if has_peers else "",
        listeners={"client": str(client_address), "run": secrets.token_hex(8), **_listeners(config)},
        election_timeout_s_min=config.raft.election_timeout_s_min,
        election_timeout_s_max=config.raft.election_timeout_s_max,
        heartbeat_s=config.raft.heartbeat_s,
        replay_bytes=config.log.retention.replay_bytes,
        scrub_bytes_per_s=config.log.scrub_bytes_per_s,
        scrub_period_s=config.log.scrub_period_s,
        tls=certificates,
        queue_bytes=sizes.raft_queue,
        in_flight_bytes=sizes.raft_in_flight,
        recent_bytes=sizes.raft_recent,
    )


async def _load_keys(config: Config) -> Keyring:
    if config.keys is None:
        return NO_KEYS
    try:
        return await config.keys.load()
    except BadKeys as error:
        raise ConfigError("configuration", config.keys.setting, str(error)) from error


def _listeners(config: Config) -> dict[str, str]:
    """Return the advertised addresses of the optional listeners by name, except those with port 0."""
    endpoints = {"http": config.http, "login": config.login, "wire": config.wire}
    listeners = {
        name: str(each.advertised) for name, each in endpoints.items() if each and each.advertised.port
    }
    if config.external is not None:
        listeners["external"] = str(config.external)
    if config.external_wire is not None:
        listeners["wire.external"] = str(config.external_wire.advertised)
    if config.kafka is not None:
        listeners["kafka"] = ",".join(config.kafka.advertised)
        listeners["kafka.rack"] = config.kafka.rack
    return listeners


def _open_log(config: Config, directory: NodeDirectory) -> Log:
    options = LogOptions(
        segment_bytes=config.log.segment_bytes,
        segment_entries=config.log.segment_entries,
        index_bytes=config.limits.sizes.segment_indexes,
    )
    identity, create = directory.log_identity(config.cluster_id), not directory.is_complete
    return Log.open(directory.group, identity, directory.files, options, create=create)


def _warn_if_open_to_others(directory: NodeDirectory) -> None:
    if all(directory.files.is_open_to_others(path) for path in (directory.path, directory.group)):
        advice = f"chmod -R go= {directory.path}"
        logger.warning("%s is readable by other users of this machine; run: %s", directory.path, advice)


def tracer_of(node_id: str) -> NodeTracer | None:
    """Return the node's tracer, or None if the process has no tracer provider.

    The provider comes from tracing/exporting.py or, for an embedded log, from the host program. OpenTelemetry
    is imported only if another module has imported it.
    """
    api = sys.modules.get("opentelemetry.trace")
    if api is None or isinstance(provider := api.get_tracer_provider(), api.ProxyTracerProvider):
        return None
    from quorumlog.node.tracing.node_tracer import NodeTracer  # imported late: it needs OpenTelemetry

    return NodeTracer(provider, node_id)
