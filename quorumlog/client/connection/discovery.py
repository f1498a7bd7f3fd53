"""Discovery: learns the cluster's nodes from their status responses, and finds a route to each."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.endpoints import Endpoints
from quorumlog.client.connection.reaching import FetchStatus
from quorumlog.client.connection.stale_reads import is_current
from quorumlog.proto import service_pb2
from quorumlog.proto.tasks import spawn


class Discovery:
    """Learns which nodes exist, and at which address this client reaches each.

    A node may advertise a second, external address for clients outside the cluster's network. The client
    switches to that address only after the node has responded there, because an address such as
    `localhost:9660` may lead somewhere else from inside a container.
    """

    def __init__(self, endpoints: Endpoints, fetch_status: FetchStatus) -> None:
        self._endpoints = endpoints
        self._fetch_status = fetch_status
        self._externals: dict[str, str] = {}  # by node id

    @property
    def knows_any(self) -> bool:
        """Whether a node has listed the members. Thread-safe."""
        return bool(self._externals)

    def learn(self, status: service_pb2.StatusResponse, address: str = "") -> None:
        """Update the known nodes from a status response. `address` is the responder's, if it is known."""
        endpoints, is_trusted = self._endpoints, is_current(status)
        nodes = list(status.addresses) or [  # of a release before 0.3.0
            service_pb2.NodeAddresses(node_id=each.node_id, client=each.client_address)
            for each in status.nodes
        ]
        is_inside = any(each.client in endpoints.addresses for each in nodes)
        for node in nodes:
            if node.client and (is_trusted or endpoints.address_of(node.node_id) is None):
                endpoints.learn(node.client, node.node_id)
                self._externals[node.node_id] = "" if is_inside else node.external
            else:  # a stale node may know an outdated address, which must not replace the node's
                endpoints.learn(node.client)
        for own in status.nodes if address else ():
            endpoints.responded(address, own.node_id)
            if own.external_address == address:
                endpoints.use_external(own.node_id, own.client_address, address)
        if is_trusted and status.addresses:
            self._externals = {each.node_id: self._externals.get(each.node_id, "") for each in nodes}
            endpoints.retain(self._externals.keys(), self._externals.values())

    async def try_external(self, timeout_s: float) -> None:
        """Probe the addresses that nodes advertise for external clients, and adopt those that respond."""
        await first_status(self._fetch_status, self._untried(), timeout_s, lambda address, status: False)

    async def find_current(self, timeout_s: float) -> tuple[str, service_pb2.StatusResponse] | None:
        """Return the address and the local status of a node that is in touch with a leader, if any."""
        addresses = [*(each.address for each in self._endpoints), *self._untried()]
        return await first_status(
            self._fetch_status, addresses, timeout_s, lambda _, status: is_current(status)
        )

    def _untried(self) -> list[str]:
        in_use = self._endpoints.address_of
        return [each for node_id, each in self._externals.items() if each not in ("", in_use(node_id))]


async def first_status(
    fetch_status: FetchStatus,
    addresses: Iterable[str],
    timeout_s: float,
    is_wanted: Callable[[str, service_pb2.StatusResponse], bool],
) -> tuple[str, service_pb2.StatusResponse] | None:
    """Query all nodes' status concurrently. Return the first (address, status) that `is_wanted`, or None."""

    async def query(address: str) -> tuple[str, service_pb2.StatusResponse]:
        return address, await fetch_status(address, timeout_s)

    tasks = [spawn(query(address)) for address in addresses]
    try:
        for completed in asyncio.as_completed(tasks):
            try:
                address, status = await completed
            except QuorumlogError:
                continue
            if is_wanted(address, status):
                return address, status
        return None
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@dataclass(frozen=True, slots=True)
class NodeRoute:
    """How to reach a node. `node_id` names it if `address` is a forwarding node or may be load-balanced."""

    address: str
    node_id: str = ""
    is_forwarded: bool = False  # the address is another node's


async def find_route(
    fetch_status: FetchStatus, endpoints: Endpoints, node_id: str, advertised: str, timeout_s: float
) -> NodeRoute:
    """Return a working route to the node `node_id`, or its advertised address if none works.

    The candidates are, in order: its advertised address, its bootstrap address, and a node that forwards.
    """

    async def status_at(address: str) -> service_pb2.StatusResponse:
        try:
            return await fetch_status(address, timeout_s)
        except QuorumlogError:
            return service_pb2.StatusResponse()

    if advertised in endpoints.addresses or endpoints.answers(advertised):
        return NodeRoute(advertised)
    if (await status_at(advertised)).nodes:
        return NodeRoute(advertised)
    statuses = await asyncio.gather(*map(status_at, endpoints.addresses))
    given = list(zip(endpoints.addresses, statuses, strict=True))
    for address, status in given:
        if [node.node_id for node in status.nodes] == [node_id]:
            return NodeRoute(address, node_id)  # name the node anyway: a load balancer may pick another
    for address, status in given:
        if status.forwards_to_members:
            return NodeRoute(address, node_id, is_forwarded=True)
    return NodeRoute(advertised)
