"""Error details against Google's own types: other languages' clients read them with those."""

from __future__ import annotations

import grpc
import grpc.aio
import pytest
from google.protobuf import any_pb2
from google.rpc import error_details_pb2, status_pb2

from quorumlog.client.grpc.statuses import error_info
from quorumlog.proto.error_details import DETAILS_KEY, pack, unpack


def foreign(domain: str) -> bytes:
    """Status details as a server makes them that uses Google's types."""
    packed = any_pb2.Any()
    packed.Pack(error_details_pb2.ErrorInfo(reason="NO_LEADER", domain=domain, metadata={"term": "7"}))
    retry = any_pb2.Any()
    retry.Pack(error_details_pb2.RetryInfo())
    return status_pb2.Status(code=14, message="no leader", details=[retry, packed]).SerializeToString()


def test_google_s_types_read_what_a_node_says() -> None:
    status = status_pb2.Status.FromString(pack(9, "n2 leads", "NOT_LEADER", {"leader_id": "n2"}))
    assert (status.code, status.message, len(status.details)) == (9, "n2 leads", 1)
    info = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(info)
    assert (info.reason, info.domain, dict(info.metadata)) == ("NOT_LEADER", "quorumlog", {"leader_id": "n2"})


def test_what_google_s_types_write_is_read() -> None:
    unpacked = unpack(foreign("quorumlog"))
    assert unpacked is not None
    status, info = unpacked
    assert (status.code, status.message, info.reason, dict(info.metadata)) == (
        14, "no leader", "NO_LEADER", {"term": "7"},
    )  # fmt: skip


def test_details_of_other_servers_and_damaged_ones_say_nothing() -> None:
    assert unpack(foreign("example.org")) is None
    assert unpack(pack(9, "n2 leads", "NOT_LEADER", {})[:-3]) is None
    assert unpack(b"") is None


@pytest.mark.parametrize(
    ("code", "message", "details", "reason"),
    [
        (grpc.StatusCode.UNAVAILABLE, "no leader", foreign("quorumlog"), "NO_LEADER"),
        (grpc.StatusCode.UNAVAILABLE, "upstream is gone", foreign("quorumlog"), None),  # a proxy's words
        (grpc.StatusCode.INTERNAL, "no leader", foreign("quorumlog"), None),
        (grpc.StatusCode.UNAVAILABLE, "no leader", b"\xff", None),
    ],
)
def test_a_client_believes_details_that_fit_the_status(
    code: grpc.StatusCode, message: str, details: bytes, reason: str | None
) -> None:
    trailing = grpc.aio.Metadata((DETAILS_KEY, details))
    info = error_info(grpc.aio.AioRpcError(code, grpc.aio.Metadata(), trailing, message))
    assert (None if info is None else info.reason) == reason
