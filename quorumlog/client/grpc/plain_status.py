"""Calls Cluster.Status over plain HTTP/2, to find the fast wire where grpcio cannot run."""

from __future__ import annotations

import asyncio
import base64
import os
import socket
import ssl
from collections.abc import Iterable
from typing import Final

from google.protobuf.message import DecodeError
from h2 import events
from h2.connection import H2Connection
from h2.exceptions import H2Error

from quorumlog.client.base import causes, errors
from quorumlog.client.connection.dialling import dial, ssl_context
from quorumlog.client.connection.link import refusal
from quorumlog.client.connection.tls import Tls
from quorumlog.proto import error_details, service_pb2
from quorumlog.proto.methods import Method

_PREFIX_BYTES: Final = 5  # of a gRPC message: a flag for compression, and the size
_STREAM: Final = 1


async def plain_status(
    address: str, tls: Tls | None, metadata: Iterable[tuple[str, str | bytes]], timeout_s: float
) -> service_pb2.StatusResponse:
    """Return a node's own status, on a connection of its own. Raises QuorumlogError."""
    if (context := ssl_context(tls)) is not None:
        context.set_alpn_protocols(["h2"])
    headers = [
        *{":method": "POST", ":scheme": "https" if tls else "http", ":path": Method.STATUS.value}.items(),
        *{":authority": address, "content-type": "application/grpc", "te": "trailers"}.items(),
        *((key, base64.b64encode(x).decode() if isinstance(x, bytes) else x) for key, x in metadata),
    ]
    reader = asyncio.StreamReader()
    try:
        async with asyncio.timeout(timeout_s):
            transport = await dial(lambda: asyncio.StreamReaderProtocol(reader), address, context)
            try:
                return _parsed(*await _exchange(reader, transport, headers), address)
            finally:
                transport.abort()
    except (OSError, H2Error, DecodeError) as error:
        cause = _cause_of(error)
        raise errors.ConnectionFailed(cause, attempts=[errors.Attempt(address, cause)]) from error


def _cause_of(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return causes.SLOW_CONNECT
    if isinstance(error, ssl.SSLError):
        return f"{causes.TLS_FAILED}: {error.reason}"
    if isinstance(error, socket.gaierror):
        return causes.NO_ADDRESS
    if isinstance(error, OSError):
        return os.strerror(error.errno).lower() if error.errno else str(error)
    return causes.NOT_GRPC


async def _exchange(
    reader: asyncio.StreamReader, transport: asyncio.Transport, headers: list[tuple[str, str]]
) -> tuple[bytes, dict[bytes, bytes]]:
    """Send the request, and return the response's body, and its headers and trailers."""
    request = service_pb2.StatusRequest(local=True).SerializeToString()
    connection, body, metadata = H2Connection(), b"", dict[bytes, bytes]()
    connection.initiate_connection()
    connection.send_headers(_STREAM, headers)
    connection.send_data(_STREAM, len(request).to_bytes(_PREFIX_BYTES) + request, end_stream=True)
    while True:
        transport.write(connection.data_to_send())
        if not (received := await reader.read(1 << 16)):
            raise ConnectionError(causes.CLOSED_BY_PEER)
        for event in connection.receive_data(received):
            if isinstance(event, events.DataReceived):
                body += event.data  # the flow-control window, 64 KiB, bounds it
            elif isinstance(event, events.ResponseReceived | events.TrailersReceived):
                metadata.update(event.headers)
            elif isinstance(event, events.StreamEnded | events.StreamReset):
                return body, metadata


def _parsed(body: bytes, metadata: dict[bytes, bytes], address: str) -> service_pb2.StatusResponse:
    if metadata.get(b"grpc-status") == b"0":
        return service_pb2.StatusResponse.FromString(body[_PREFIX_BYTES:])
    details = metadata.get(error_details.DETAILS_KEY.encode(), b"")
    if details and (unpacked := error_details.unpack(base64.b64decode(details + b"=="))) is not None:
        status, info = unpacked
        raise refusal(info.reason, status.message, info.metadata, address)
    raise ConnectionError(f"gRPC status {metadata.get(b'grpc-status', b'none').decode(errors='replace')}")
