"""A write counts as not applied only if the link knows that it was not sent."""

from __future__ import annotations

import grpc.aio
import pytest

from quorumlog.client import AsyncClient, ConnectionFailed, OutcomeUnknown
from quorumlog.client.base import forking
from quorumlog.client.base.outcomes import may_be_applied
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import SMALL_BYTES
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.local.addresses import free_ports
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from tests.support.waiting import UNIT_S


@pytest.mark.slow
@pytest.mark.parametrize("text", ["recvmsg:No route to host", "Connection refused"])
async def test_no_error_text_makes_a_received_write_certain(text):
    async def fail(request, context):
        await context.abort(grpc.StatusCode.UNAVAILABLE, text)

    _, service, method = Method.CREATE_TOPIC.value.split("/")
    handlers = {method: grpc.unary_unary_rpc_method_handler(fail)}
    proxy = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler(service, handlers)])
    port = proxy.add_insecure_port("127.0.0.1:0")
    await proxy.start()
    client = AsyncClient(f"127.0.0.1:{port}", request_timeout_ms=int(1000 * UNIT_S))
    try:
        with pytest.raises(OutcomeUnknown):
            await client.create_topic("orders")
    finally:
        await client.close()
        await proxy.stop(None)


@pytest.mark.parametrize("has_grpcio", [True, False])
@pytest.mark.parametrize("size", [1, 2 * SMALL_BYTES])
async def test_a_refused_connection_is_certain(has_grpcio, size, monkeypatch):
    monkeypatch.setattr(forking, "is_grpc_inherited", lambda: not has_grpcio)
    link = NetworkLink("test")
    nobody = Target(f"127.0.0.1:{free_ports(1)[0]}")
    request = service_pb2.TransactRequest(batches=[{"body": bytes(size)}])
    try:
        for _ in range(2):  # a new dial, then the pause after it
            with pytest.raises(ConnectionFailed) as caught:
                await link.call(nobody, request, 10 * UNIT_S)
            assert not may_be_applied(caught.value)
    finally:
        await link.close()
