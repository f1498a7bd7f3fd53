"""Collects the input of the checks in checkup.py: probes every address, and every node's HTTP port."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from importlib import metadata

from quorumlog.client.admin.describe import ClusterStatus, NodeStatus, cluster_status, node_status
from quorumlog.client.base.errors import PermissionDenied, QuorumlogError, UnknownGroup
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Link
from quorumlog.client.connection.tls import Tls
from quorumlog.client.transport.tcp import Handshaking, dial
from quorumlog.command.doctor.checkup import Clock, Evidence, HttpProbe, Probe, is_disk_low, is_loopback
from quorumlog.command.shell.connection import Destination
from quorumlog.command.shell.node_http import METRICS_BYTES, get
from quorumlog.proto import service_pb2
from quorumlog.proto.grpc_names import host_of, join_address, split_address

_ANSWER_S = 3.0  # including the connection
# gRPC gives its first attempt to connect 100 ms: a node that has just got another certificate takes longer.
_FIRST_S = 1.0
_AGAIN_S = 0.3
_PEERS_MS = 1_000
_ROUND_TRIPS = 5  # the fastest counts
_TEXT_BYTES = 16_384
_LARGEST = 3
_QUEUES_AT_ONCE = 32  # concurrent requests
_TABLE_METRIC = re.compile(
    r'^quorumlog_state_table_(used|limit)\{table="([^"]+)"\} ([\d.e+]+)\n', re.MULTILINE
)


async def collect(destination: Destination) -> Evidence:
    """Probe all nodes within a few seconds. Raises UnknownOption if a file for TLS is unreadable."""
    addresses, tls = destination.addresses, destination.tls
    link = destination.link()
    try:
        given = await _probe_all(link, addresses, given=True)
        status = await _status(link, given)
        members = status.nodes if status is not None else ()
        nodes = members if destination.discovery else ()  # whose advertised addresses are probed
        external = await _probe_external(link, nodes, addresses)
        found = {probe.node.node_id for probe in external if probe.node is not None}
        advertised = {node.client_address for node in nodes if node.node_id not in found} - {"", *addresses}
        others = await _probe_all(link, sorted(advertised), given=False)
        if any(probe.node is not None for probe in others):
            # This is the nodes' own network, where a published port can lead to this container's node.
            skipped = {node.client_address for node in nodes} - {"", *addresses, *advertised}
            others += await _probe_all(link, sorted(skipped), given=False)
        served = await asyncio.gather(
            *(_as_seen_from_here(link, node, (*given, *others)) for node in nodes if node.http_address)
        )
        answers = await asyncio.gather(*(asyncio.to_thread(_ready, node, tls) for node in served))
        found_settings = await _settings(link, given)
    finally:
        await link.close()
    unchecked = ["former bucket"] if found_settings is None else []
    settings = found_settings or {}
    former = settings.get("tiering.former_buckets", "none")
    is_scarce = any(map(is_disk_low, members))
    has_leader = any(node.role == "leader" for node in members)
    stopped, has_all_queues = await _stopped_queues(destination) if has_leader else ({}, True)
    return Evidence(
        time_ms=time.time_ns() // 1_000_000,
        version=metadata.version("quorumlog"),
        probes=(*given, *external, *others),
        status=status,
        http=tuple(answers),
        discovery=destination.discovery,
        speaks_tls=tls is not None,
        certificate_expires_ms=_expires_ms(tls) if tls is not None and tls.cert else 0,
        closed_ports=await _closed([each for node in nodes for each in node.kafka_addresses]),
        table_usage=await asyncio.to_thread(_table_usage, served, tls),
        largest=await _largest(destination) if is_scarce else (),
        stopped_queues=tuple(sorted(stopped.items())),
        unchecked=(*unchecked, *(() if has_all_queues else ("queue",))),
        bucket=settings.get("tiering.bucket", "none"),
        former_buckets=() if former == "none" else tuple(former.split(",")),
    )


async def _as_seen_from_here(link: Link, node: NodeStatus, probes: Iterable[Probe]) -> NodeStatus:
    """Replace an HTTP address that is published on the host's loopback, if this is the nodes' own network.

    In a container, `localhost:9662` leads nowhere, and `localhost:9652` can lead to the wrong node.
    """
    if not node.external_address or not is_loopback(node.http_address) or is_loopback(node.client_address):
        return node
    settings = await _settings(link, (each for each in probes if each.address == node.client_address))
    listen = (settings or {}).get("http.listen", "")
    if not listen or is_loopback(listen):
        return node
    return replace(node, http_address=join_address(host_of(node.client_address), split_address(listen)[1]))


async def _settings(link: Link, probes: Iterable[Probe]) -> dict[str, str] | None:
    """Return a node's settings, nothing if the caller may not read them, or None if no node has responded."""
    request = service_pb2.DescribeSettingsRequest()
    settings: dict[str, str] | None = {}
    for probe in (each for each in probes if each.node is not None):
        try:
            answer = (await link.call(Target(probe.address), request, _ANSWER_S)).message
        except QuorumlogError as error:
            settings = None if error.retriable else settings
        else:
            return {each.key: each.value for each in answer.settings}
    return settings


async def _largest(destination: Destination) -> tuple[tuple[str, int], ...]:
    """Return the largest topics and their sizes, or nothing if a request fails."""
    sizes: dict[str, int] = {}
    try:
        async with destination.client(request_timeout_ms=int(_ANSWER_S * 1000)) as client:
            for topic in await client.list_topics():
                sizes[topic.name] = sum(each.bytes for each in await client.measure_topic(topic.name))
    except QuorumlogError:
        return ()
    return tuple(sorted(sizes.items(), key=lambda each: -each[1])[:_LARGEST])


async def _stopped_queues(destination: Destination) -> tuple[dict[str, str], bool]:
    """Return the stopped queues that the caller may describe, with the reasons, and whether that is all."""
    stopped: dict[str, str] = {}
    turns = asyncio.Semaphore(_QUEUES_AT_ONCE)

    async def examine(name: str) -> None:
        with suppress(PermissionDenied, UnknownGroup):
            async with turns:
                queue = (await client.describe_group(name)).queue
            if queue is not None and queue.stop_reason:
                stopped[name] = queue.stop_reason

    try:
        async with destination.client() as client, asyncio.timeout(_ANSWER_S):
            groups = sorted(await client.list_groups(), key=lambda each: -each.lag)  # in case time runs out
            queues = (examine(each.name) for each in groups if each.kind == "queue")
            return stopped, not any(await asyncio.gather(*queues, return_exceptions=True))
    except (QuorumlogError, TimeoutError) as error:
        return stopped, isinstance(error, QuorumlogError) and not error.retriable


async def _probe_external(link: Link, nodes: Sequence[NodeStatus], given: list[str]) -> list[Probe]:
    """Probe each node's `client.external` address; return the results where the right node responded."""
    if any(node.client_address in given for node in nodes):
        return []  # inside the cluster's network
    owners = {node.external_address: node.node_id for node in nodes if node.external_address}
    probes = await _probe_all(link, owners, given=False)
    return [each for each in probes if each.node is not None and each.node.node_id == owners[each.address]]


async def _probe_all(link: Link, addresses: Iterable[str], *, given: bool) -> list[Probe]:
    asking = (_probe(link, address, given=given) for address in addresses)
    return list(await asyncio.gather(*asking))


async def _probe(link: Link, address: str, *, given: bool) -> Probe:
    """Measure the round trip to an address several times; the first request opens the connection."""
    trips = []
    try:
        try:
            await _ask(link, address, _FIRST_S)
        except QuorumlogError:
            await asyncio.sleep(_AGAIN_S)
        for _ in range(1 + _ROUND_TRIPS):
            trips.append(await _ask(link, address))
    except QuorumlogError as error:
        return Probe(address, given, error.message)
    round_trip_s, node, clock = min(trips[1:], key=lambda trip: trip[0])
    return Probe(address, given, "", node, round_trip_s, clock)


async def _ask(link: Link, address: str, timeout_s: float = _ANSWER_S) -> tuple[float, NodeStatus, Clock]:
    request = service_pb2.StatusRequest(local=True)
    sent_s, start_s = time.time(), time.perf_counter()
    answer = (await link.call(Target(address), request, timeout_s)).message
    round_trip_s = time.perf_counter() - start_s
    (node,) = answer.nodes
    # The node read its clock, exact to 1 ms, at an unknown time of the round trip.
    clock = Clock(node.clock_ms / 1000 - (sent_s + round_trip_s / 2), round_trip_s / 2 + 0.001)
    return round_trip_s, node_status(node), clock


async def _status(link: Link, probes: Iterable[Probe]) -> ClusterStatus | None:
    """Return the status of all nodes, from the leader if it answers, else from the first that does."""
    answering = [probe for probe in probes if probe.node is not None]
    answering.sort(
        key=lambda probe: probe.node is None or (probe.node.role != "leader", not probe.node.leader_id)
    )
    request = service_pb2.StatusRequest(timeout_ms=_PEERS_MS)
    for probe in answering:
        try:
            answer = (await link.call(Target(probe.address), request, _ANSWER_S)).message
        except QuorumlogError:
            continue
        return cluster_status(answer)
    return None


class _Knock(Handshaking):
    """Disconnects as soon as it is connected."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()
        self.end_handshake()


async def _closed(addresses: list[str]) -> frozenset[str]:
    """Return the addresses that accept no TCP connection from this machine."""

    async def is_open(address: str) -> bool:
        try:
            await dial(address, _Knock, _ANSWER_S)
        except (QuorumlogError, ValueError):
            return False
        return True

    found = await asyncio.gather(*map(is_open, addresses))
    return frozenset(address for address, opens in zip(addresses, found, strict=True) if not opens)


def _ready(node: NodeStatus, tls: Tls | None) -> HttpProbe:
    """Request a node's /readyz."""
    try:
        status, text = get(node.http_address, "/readyz?verbose", tls, _TEXT_BYTES)
    except OSError as error:
        why = getattr(error, "strerror", None) or str(error) or type(error).__name__
        return HttpProbe(node.node_id, node.http_address, 0, why)
    return HttpProbe(node.node_id, node.http_address, status, text)


def _table_usage(nodes: Sequence[NodeStatus], tls: Tls | None) -> tuple[tuple[str, int, int], ...]:
    """If a node nears a metadata limit (on groups, for example), return (name, used, limit) for each."""
    for node in nodes:
        if any(alarm.startswith("TABLE_NEARLY_FULL") for alarm in node.alarms):
            with suppress(OSError):
                _, text = get(node.http_address, "/metrics", tls, METRICS_BYTES)
                found = {(kind, name): int(float(value)) for kind, name, value in _TABLE_METRIC.findall(text)}
                names = [name for kind, name in found if kind == "limit" and ("used", name) in found]
                return tuple((name, found["used", name], found["limit", name]) for name in names)
    return ()


def _expires_ms(tls: Tls) -> int:
    from cryptography import x509

    with open(tls.cert, "rb") as opened:
        certificate = x509.load_pem_x509_certificate(opened.read())
    return round(certificate.not_valid_after_utc.timestamp() * 1000)
