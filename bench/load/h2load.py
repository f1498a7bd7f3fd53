"""gRPC calls and HTTP requests from h2load, so that no Python client limits the rate."""

from __future__ import annotations

import asyncio
import re
import struct
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import grpc.aio

from bench.peers.processes import found

MESSAGE_PREFIX: Final = struct.Struct(">BI")  # of gRPC: whether the message is compressed, and its size
_TIMEOUT_S: Final = 30.0
# grpcio itself cancels calls if too many wait to be accepted.
_OVERLOADED: Final = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.CANCELLED,
)
_HEADERS: Final = "--header=content-type: application/grpc", "--header=te: trailers"


@dataclass(frozen=True, slots=True)
class Rpc:
    """A request, and where to send it."""

    address: str
    path: str
    request: bytes

    @property
    def framed(self) -> bytes:
        """The request as a gRPC message."""
        return MESSAGE_PREFIX.pack(0, len(self.request)) + self.request

    async def call(self) -> bytes:
        """Return one response, and retry while the server refuses because of an earlier load."""
        options = [("grpc.enable_http_proxy", 0)]
        async with asyncio.timeout(_TIMEOUT_S), grpc.aio.insecure_channel(self.address, options) as channel:
            method: Any = channel.unary_unary(self.path)
            while True:
                try:
                    return bytes(await method(self.request))
                except grpc.aio.AioRpcError as error:
                    if error.code() not in _OVERLOADED:
                        raise
                await asyncio.sleep(0.1)


async def successes_per_s(rpc: Rpc, seconds: float, connections: int, *options: str) -> float:
    """Repeat a call on each connection, and return the rate of successful calls. Raises Missing.

    h2load ignores gRPC's status, but a failed call has no response message. So this divides the bytes
    received by the size of a later response, whose numbers take at least as many bytes.
    """
    output = await _post(
        f"http://{rpc.address}{rpc.path}", rpc.framed, seconds, connections, *_HEADERS, *options
    )
    (received_bytes,) = re.findall(rb"\((\d+)\) data", output)
    response_bytes = MESSAGE_PREFIX.size + len(await rpc.call())
    return int(received_bytes) / response_bytes / seconds


async def streamed_s(address: str, path: str, requests: Sequence[bytes]) -> float:
    """Send all requests on one stream without waiting, and return the time until it ends. Raises Missing."""
    body = b"".join(Rpc(address, path, each).framed for each in requests)
    output = await _run(f"http://{address}{path}", body, _TIMEOUT_S, "--requests=1", *_HEADERS)
    ((time, unit),) = re.findall(rb"finished in ([\d.]+)(m?s)", output)
    return float(time) / (1000 if unit == b"ms" else 1)


async def json_posts_per_s(url: str, body: bytes, seconds: float, connections: int) -> float:
    """Repeat an HTTP/1.1 request on each connection, and return the rate of successes. Raises Missing."""
    output = await _post(url, body, seconds, connections, "--h1", "--header=content-type: application/json")
    (successes,) = re.findall(rb"(\d+) 2xx", output)
    return int(successes) / seconds


async def _post(url: str, body: bytes, seconds: float, connections: int, *options: str) -> bytes:
    load = f"--clients={connections}", f"--duration={round(seconds * 1000)}ms"
    return await _run(url, body, seconds, *load, *options)


async def _run(url: str, body: bytes, seconds: float, *options: str) -> bytes:
    program = found("h2load", "nghttp2-client")
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(body)
        command = [program, f"--data={file.name}", *options, url]
        return await asyncio.to_thread(subprocess.check_output, command, timeout=seconds + _TIMEOUT_S)
