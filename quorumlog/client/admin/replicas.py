"""Collects segment checksums from the nodes, and compares them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from quorumlog.client.admin.comparing import Comparison, SegmentSum, comparison
from quorumlog.client.admin.describe import NodeStatus, cluster_status
from quorumlog.client.base import arguments, errors
from quorumlog.client.base.retries import Retry
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline

_CATCH_UP_S: Final = 3.0  # how long a comparison waits for lagging nodes
_POLL_S: Final = 0.05


async def sum_segments(
    connection: Connection, node: str, *, bytes_per_second: int = 0, through_index: int = 0
) -> list[SegmentSum]:
    """Return the checksums of one node, given by id or address; see AsyncClient.sum_segments()."""
    return _segments(await _check_node(connection, node, bytes_per_second, through_index, with_archive=False))


def _segments(responses: list[service_pb2.SegmentSum]) -> list[SegmentSum]:
    return [
        SegmentSum(each.base, each.last_index, each.bytes, each.crc32c, each.chain, each.error)
        for each in responses
        if not (each.archive_file or each.archive_checked)
    ]


async def _check_node(
    connection: Connection,
    node: str,
    bytes_per_second: int,
    through_index: int,
    *,
    with_archive: bool,
    with_remote: bool = False,
    report: Callable[[int, int], None] = lambda *_: None,
) -> list[service_pb2.SegmentSum]:
    """Fetch a node's checksums, retrying a broken stream until the request timeout."""
    retry = Retry(connection.deadline().at_s, connection.random)
    while True:
        route = await connection.route_to(node)
        request = arguments.request(
            service_pb2.SumSegmentsRequest,
            bytes_per_second=bytes_per_second,
            through_index=through_index,
            node_id=route.node_id,
            with_archive=with_archive,
            with_remote=with_remote,
        )
        try:
            return await _read_sums(connection, route.address, request, report)
        except errors.QuorumlogError as error:
            if (pause_s := retry.after(error, time.monotonic())) is None:
                raise
        await asyncio.sleep(pause_s)


async def _read_sums(
    connection: Connection,
    address: str,
    request: service_pb2.SumSegmentsRequest,
    report: Callable[[int, int], None],
) -> list[service_pb2.SegmentSum]:
    stream = connection.open_consume(Target(address), request)
    sums: list[service_pb2.SegmentSum] = []
    size = files = 0
    try:
        report(size, files)
        while (each := await stream.read()) is not None:
            sums.append(each)
            size, files = size + each.bytes, files + bool(each.archive_file)
            report(size, files)
    finally:
        stream.cancel()
    return sums


async def compare_nodes(
    connection: Connection,
    bytes_per_second: int = 0,
    report: Callable[[NodeStatus, int, int], None] = lambda *_: None,
) -> Comparison:
    """Fetch the segment checksums of each node in turn, and compare them to find corrupt replicas.

    `report` gets the current node, and how many log bytes and archive files it has checked so far.
    """
    nodes = await _members(connection)
    through_index = max(node.applied_index for node in nodes)
    deadline = Deadline.after(_CATCH_UP_S)
    while (
        any(each.reachable and each.applied_index < through_index for each in nodes) and not deadline.is_over
    ):
        await asyncio.sleep(_POLL_S)
        nodes = await _members(connection)
    sums: dict[str, list[SegmentSum]] = {}
    archive_files: dict[str, int] = {}
    archive_damage: dict[str, dict[str, str]] = {}
    remote_files = 0
    no_answer = {node.node_id: node.error for node in nodes if not node.reachable}
    for node_id, node in [(node.node_id, node) for node in nodes if node.reachable]:
        try:
            found = await _check_node(  # all nodes share the objects, so the first checks them
                connection,
                node_id,
                bytes_per_second,
                through_index,
                with_archive=True,
                with_remote=not sums,
                report=partial(report, node),
            )
        except errors.QuorumlogError as error:
            no_answer[node_id] = error.message
            continue
        sums[node_id] = _segments(found)
        archive_files[node_id] = sum(bool(each.archive_file) and not each.is_remote for each in found)
        remote_files += sum(each.is_remote for each in found)
        if damage := {each.archive_file: each.error for each in found if each.archive_file and each.error}:
            archive_damage[node_id] = damage
    compared = comparison(sums, no_answer, through_index)
    return replace(
        compared, archive_files=archive_files, archive_damage=archive_damage, remote_files=remote_files
    )


async def _members(connection: Connection) -> tuple[NodeStatus, ...]:
    """Return the status of each member, as the leader knows the membership."""
    status = cluster_status(
        await connection.current_status(service_pb2.StatusRequest(), connection.deadline())
    )
    members = {each.node_id for each in status.members}
    return tuple(node for node in status.nodes if node.node_id in members) or status.nodes
