"""Builds requests for a node, and unpacks its responses."""

from __future__ import annotations

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import decode_batch
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of


def error_info(error: grpc.RpcError) -> tuple[str, dict[str, str]]:
    """Reason and metadata of the google.rpc.ErrorInfo that the error carries."""
    status = rpc_status.from_call(error)
    assert status is not None, f"no details in {error}"
    info = error_details_pb2.ErrorInfo()
    assert any(detail.Unpack(info) for detail in status.details), f"no ErrorInfo in {status}"
    return info.reason, dict(info.metadata)


def values_in(response: service_pb2.FetchResponse) -> list[bytes | None]:
    return [value for batch in response.batches for value in decode_batch(batch.header, batch.body).values]


def request_of(topic: str = "orders", **fields: int) -> service_pb2.ProduceRequest:
    return service_pb2.ProduceRequest(batches=[batch_of(topic)], **fields)


async def create_unchecked(node: LocalNode, name: str, partitions: int = 1) -> None:
    """Write the entry that the first release wrote for any valid name."""
    creation = entry_pb2.CreateTopic(name=name, partitions=partitions)
    await propose_one(node.raft_group, entry_pb2.Operation(create_topic=creation), TIMEOUT_S, solo=True)
