"""Services need no transport: a third listener of a few lines serves them, and imports no other listener.

Its callers send a line of JSON over a socket, [method, request], and get one back for each response: ["ok",
...] or ["refused", reason, message].
"""

from __future__ import annotations

import ast
import asyncio
import inspect
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from quorumlog.node.requests.call import ANYONE
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.service.services import Services
from quorumlog.proto import service_pb2
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of
from tests.support.node.fetch_stream import fetch_in, stream_request

# The listener ----------------------------------------------------------------------------------


class LineCall:
    """A call that came in as a line."""

    caller = ANYONE
    may_forward = True
    owner = "me"

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writes = Writes()
        self._reader = reader
        self._writer = writer

    def time_left_s(self, default_s: float) -> float:
        return default_s

    def share(self) -> int:
        return 1 << 20

    async def reserve(self, size: int) -> None:
        """The socket's buffer is the bound."""

    async def accept(self) -> None:
        """The first response says it."""

    def offer_to(self, take):
        """Every request goes through `read`."""

    async def read(self) -> bytes | None:
        return bytes.fromhex((await self._reader.readline()).decode()) or None

    async def write(self, message: bytes) -> None:
        self.say("ok", message.hex())
        await self._writer.drain()

    def say(self, *words: str) -> None:
        self._writer.write(json.dumps(words).encode() + b"\n")


async def serve(services: Services, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serve one connection."""
    while line := await reader.readline():
        call = LineCall(reader, writer)
        method, request = json.loads(line)
        try:
            services.runner.admit()
            response = await services.runner.handlers[method](bytes.fromhex(request), call)
            if response is not None:
                await call.write(response)
        except Exception as error:  # noqa: BLE001 - the boundary: refused_for knows each
            refused = refused_for(error)
            call.say("refused", refused.reason, refused.message)
    writer.close()


# The tests -------------------------------------------------------------------------------------


class Caller:
    """The other end of a connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writes = Writes()
        self._reader = reader
        self.writer = writer

    async def ask(self, method: str, request: Any = None) -> list[str]:
        """Send a request and return the first response."""
        raw = request.SerializeToString().hex() if request is not None else ""
        self.writer.write(json.dumps([f"/quorumlog.v1.{method}", raw]).encode() + b"\n")
        return await self.next()

    async def next(self) -> list[str]:
        """Return the next response."""
        async with asyncio.timeout(TIMEOUT_S):
            words: list[str] = json.loads(await self._reader.readline())
        return words


@pytest.fixture
async def caller(node: LocalNode) -> AsyncIterator[Caller]:
    """A caller of the third listener; the topic orders exists."""
    await node.create("orders")
    services = node.node.services
    server = await asyncio.start_server(lambda *ends: serve(services, *ends), "127.0.0.1", 0)
    caller = Caller(*await asyncio.open_connection(*server.sockets[0].getsockname()))
    yield caller
    caller.writer.close()
    server.close()


def produce(topic: str = "orders") -> service_pb2.ProduceRequest:
    return service_pb2.ProduceRequest(batches=[batch_of(topic, [b"a", b"b"])])


async def test_a_third_listener_produces_and_fetches(caller: Caller) -> None:
    word, response = await caller.ask("Log/Produce", produce())
    assert word == "ok"
    assert service_pb2.ProduceResponse.FromString(bytes.fromhex(response)).results[0].base_offset == 0
    word, response = await caller.ask("Log/Fetch", service_pb2.FetchRequest(topic="orders"))
    assert word == "ok"
    assert service_pb2.FetchResponse.FromString(bytes.fromhex(response)).high_watermark == 2


async def test_a_third_listener_is_refused(caller: Caller) -> None:
    word, reason, message = await caller.ask("Log/Produce", produce("nowhere"))
    assert (word, reason) == ("refused", "UNKNOWN_TOPIC")
    assert "nowhere" in message


async def test_a_third_listener_streams_both_ways(caller: Caller) -> None:
    caller.writer.write(b'["/quorumlog.v1.Log/ProduceStream", ""]\n')
    for _ in range(2):
        caller.writer.write(produce().SerializeToString().hex().encode() + b"\n")
    responses = [
        service_pb2.ProduceResponse.FromString(bytes.fromhex((await caller.next())[1])) for _ in "12"
    ]
    assert [response.results[0].base_offset for response in responses] == [0, 2]
    caller.writer.write(b"\n")
    caller.writer.write(b'["/quorumlog.v1.Log/FetchStream", ""]\n')
    caller.writer.write(stream_request("orders", end=4).SerializeToString().hex().encode() + b"\n\n")
    word, response = await caller.next()
    assert word == "ok"
    assert len(fetch_in(bytes.fromhex(response)).batches) == 2


def test_the_listener_imports_the_services_alone() -> None:
    """What else of a node it needed would be missing in every listener to come."""
    own = ast.parse(inspect.getsource(inspect.getmodule(serve)))  # type: ignore[arg-type]
    modules = {node.module for node in ast.walk(own) if isinstance(node, ast.ImportFrom) and node.module}
    of_a_node = {module for module in modules if module.startswith("quorumlog.node")}
    assert {module.rpartition(".")[0] for module in of_a_node} == {
        "quorumlog.node.requests",
        "quorumlog.node.service",
    }
