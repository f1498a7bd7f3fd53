"""NodeRoute: how to reach one certain node, whose advertised address may be of another network."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.endpoints import Endpoints
from quorumlog.client.connection.reaching import LookAt
from quorumlog.proto import service_pb2


@dataclass(frozen=True, slots=True)
class NodeRoute:
    """The address to ask. `node_id` goes into the request; empty: the node at that address is meant."""

    address: str
    node_id: str = ""
    is_forwarded: bool = False  # the address is another node's


async def find_route(
    look_at: LookAt, endpoints: Endpoints, node_id: str, advertised: str, timeout_s: float
) -> NodeRoute:
    """Return the first of these that answers: the advertised address, an address that was given and is this
    node's, or one of a node that forwards. If none does, the advertised one.
    """

    async def status_at(address: str) -> service_pb2.StatusResponse:
        try:
            return await look_at(address, timeout_s)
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
            return NodeRoute(address, node_id)  # named all the same: a load balancer may choose another
    for address, status in given:
        if status.forwards_to_members:
            return NodeRoute(address, node_id, is_forwarded=True)
    return NodeRoute(advertised)
