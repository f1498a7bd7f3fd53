"""A gRPC stream always gets its status, whenever the task that sends on it is cancelled."""

import asyncio

import grpc
import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.peers.pipeline_server import PipelineServer
from quorumlog.proto.pipeline import PIPELINE
from quorumlog.proto.reason import Reason
from tests.support.local_node import TIMEOUT_S
from tools.lint import unfinished_streams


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


@pytest.mark.parametrize(
    ("body", "count"),
    [
        ("await context.write(b'')", 1),
        ("await call.context.send_initial_metadata(())", 1),
        ("call = new_call(context); await call.write(b'')", 1),
        ("call = self._new_call(context); await call.refuse(refused)", 1),
        ("call = self._new_call(context); await call.respond(None); await call.refuse(refused)", 0),
        ("await self._runner.run(method, request, new_call(context))", 0),
    ],
)
def test_the_linter_finds_a_handler_that_can_lose_its_status(body, count):
    assert len(list(unfinished_streams("node/grpc/new.py", f"async def handle(context): {body}"))) == count
