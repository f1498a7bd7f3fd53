"""NodeRoute: how to reach a specific node whose advertised address may be on another network."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.endpoints import Endpoints
from quorumlog.client.connection.reaching import LookAt
from quorumlog.proto import service_pb2


@dataclass(frozen=True, slots=True)
class NodeRoute:
    """The address to send a request to.

    `node_id` names the target if it may not be the node at that address.
    """

    address: str
    node_id: str = ""
    is_forwarded: bool = False  # the address is another node's


async def find_route(
    look_at: LookAt, endpoints: Endpoints, node_id: str, advertised: str, timeout_s: float
) -> NodeRoute:
    """Return the first route to a node that responds.

    It tries the advertised address, a bootstrap address of that node, and then a node that can forward. If
    none responds, it returns the advertised address.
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
            return NodeRoute(address, node_id)  # name the node anyway: a load balancer may pick another
    for address, status in given:
        if status.forwards_to_members:
            return NodeRoute(address, node_id, is_forwarded=True)
    return NodeRoute(advertised)
