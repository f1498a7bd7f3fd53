"""A gRPC stream always gets its status, whenever the task that sends on it is cancelled."""

import asyncio

import grpc
import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.peers.pipeline_server import PipelineServer
from quorumlog.proto.pipeline import PIPELINE
from quorumlog.proto.reason import Reason
from tests.support.local_node import TIMEOUT_S


@pytest.mark.parametrize("steps", [1, 2, 4])
@pytest.mark.parametrize("first", ["write", "accept"])
@pytest.mark.parametrize("code", [grpc.StatusCode.OK, grpc.StatusCode.INVALID_ARGUMENT], ids=["ok", "error"])
async def test_a_stream_ends_after_its_first_send_is_cancelled(node, monkeypatch, steps, first, code):
    async def serve(_server, call, _authorize):
        sender = asyncio.create_task(call.write(b"") if first == "write" else call.accept())
        for _ in range(steps):
            await asyncio.sleep(0)
        sender.cancel()
        if code is not grpc.StatusCode.OK:
            raise Refusal(Reason.BAD_REQUEST, "refused")

    monkeypatch.setattr(PipelineServer, "serve", serve)
    stream = node.channel.unary_stream(PIPELINE)(b"", timeout=TIMEOUT_S)
    await asyncio.gather(stream.read(), return_exceptions=True)  # an unread message holds back the status
    assert await stream.code() is code
