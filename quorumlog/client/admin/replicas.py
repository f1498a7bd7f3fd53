"""Has nodes read, verify and sum up their segments, and compares the results."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from quorumlog.client.admin.comparing import Comparison, SegmentSum, comparison
from quorumlog.client.admin.describe import NodeStatus, cluster_status
from quorumlog.client.base import arguments, errors
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline

_CATCH_UP_S: Final = 3.0  # how long a comparison waits for lagging nodes
_POLL_S: Final = 0.05


async def sum_segments(
    connection: Connection, node: str, *, bytes_per_second: int = 0, through_index: int = 0
) -> list[SegmentSum]:
    """Return the sums of one node, given by id or address: see AsyncClient.sum_segments()."""
    route = await connection.route_to(node)
    address = route.address
    request = arguments.request(
        service_pb2.SumSegmentsRequest,
        bytes_per_second=bytes_per_second,
        through_index=through_index,
        node_id=route.node_id,
    )
    await _check_awake(connection, address)  # unlike a stream, a call survives a replaced certificate
    stream = connection.open_consume(Target(address), request)
    sums: list[SegmentSum] = []
    try:
        while (each := await _next_of(stream, connection, address)) is not None:
            sums.append(
                SegmentSum(each.base, each.last_index, each.bytes, each.crc32c, each.chain, each.error)
            )
    finally:
        stream.cancel()
    return sums


async def compare_nodes(connection: Connection, bytes_per_second: int = 0) -> Comparison:
    """Compare the nodes, one after the other: see AsyncClient.compare_replicas()."""
    nodes = await _members(connection)
    through_index = max(node.applied_index for node in nodes)
    deadline = Deadline.after(_CATCH_UP_S)
    while (
        any(each.reachable and each.applied_index < through_index for each in nodes) and not deadline.is_over
    ):
        await asyncio.sleep(_POLL_S)
        nodes = await _members(connection)
    sums: dict[str, list[SegmentSum]] = {}
    no_answer = {node.node_id: node.error for node in nodes if not node.reachable}
    for node_id in [node.node_id for node in nodes if node.reachable]:
        try:
            sums[node_id] = await sum_segments(
                connection, node_id, bytes_per_second=bytes_per_second, through_index=through_index
            )
        except errors.QuorumlogError as error:
            no_answer[node_id] = error.message
    return comparison(sums, no_answer, through_index)


async def _members(connection: Connection) -> tuple[NodeStatus, ...]:
    """Return the status of each member, as the leader knows the membership."""
    status = cluster_status(
        await connection.current_status(service_pb2.StatusRequest(), connection.deadline())
    )
    members = {each.node_id for each in status.members}
    return tuple(node for node in status.nodes if node.node_id in members) or status.nodes


async def _next_of(stream: ResponseStream, connection: Connection, address: str) -> Any | None:
    """Return the next response of a stream that may take long; the node must be awake meanwhile."""
    reading = asyncio.ensure_future(stream.read())
    try:
        while not reading.done():
            await asyncio.wait((reading,), timeout=connection.options.attempt_timeout_ms / 1000)
            if not reading.done():
                await _check_awake(connection, address)
        return reading.result()
    finally:
        reading.cancel()


async def _check_awake(connection: Connection, address: str) -> None:
    """Raise QuorumlogError if a node does not answer."""
    await connection.call(service_pb2.StatusRequest(local=True), node=address)
