"""Makes one unary gRPC call over plain HTTP/2, where grpcio cannot run."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Iterable
from typing import Final, cast
from urllib.parse import unquote

import grpc.aio
from google.protobuf.message import DecodeError, Message
from h2 import events
from h2.connection import H2Connection
from h2.exceptions import H2Error

from quorumlog.client.base import causes, errors
from quorumlog.client.connection.link import Response, lost
from quorumlog.client.connection.tls import Tls
from quorumlog.client.grpc.methods import CALLS
from quorumlog.client.grpc.statuses import from_rpc, leader_of
from quorumlog.client.transport.tcp import Handshaking, cause_of, dial, ssl_context
from quorumlog.proto.error_details import DETAILS_KEY
from quorumlog.proto.protocol import MESSAGE_BYTES_MAX

_PREFIX_BYTES: Final = 5  # of a gRPC message: a flag for compression, and the size
_STREAM: Final = 1
_FRAME_BYTES: Final = 16_384  # what every HTTP/2 server accepts
_CODES: Final = {str(each.value[0]): each for each in grpc.StatusCode}


async def plain_call(
    address: str,
    tls: Tls | None,
    metadata: Iterable[tuple[str, str | bytes]],
    request: Message,
    timeout_s: float,
    shuffles: bool,
) -> Response:
    """Send a small request that has no effect, on a connection of its own. Raises QuorumlogError."""
    if request.ByteSize() + _PREFIX_BYTES > _FRAME_BYTES:
        raise errors.InvalidRequest(f"request too large: expected less than {_FRAME_BYTES} bytes")
    if (context := ssl_context(tls)) is not None:
        context.set_alpn_protocols(["h2"])
    path, decode = CALLS[request.DESCRIPTOR.full_name]
    headers = [
        *{":method": "POST", ":scheme": "https" if tls else "http", ":path": path}.items(),
        *{":authority": address, "content-type": "application/grpc", "te": "trailers"}.items(),
        *((key, base64.b64encode(x).decode() if isinstance(x, bytes) else x) for key, x in metadata),
    ]
    exchange = await dial(address, lambda: _Exchange(headers, request), timeout_s, context, shuffles=shuffles)
    trailers = exchange.metadata
    code = _CODES.get(trailers.get("grpc-status", ""), grpc.StatusCode.UNAVAILABLE)
    try:
        if code is grpc.StatusCode.OK:
            return Response(decode(bytes(exchange.body[_PREFIX_BYTES:])), leader_of(trailers.items()))
        details = grpc.aio.Metadata((DETAILS_KEY, base64.b64decode(trailers.get(DETAILS_KEY, "") + "==")))
    except (DecodeError, ValueError) as error:
        raise lost(address, causes.NOT_GRPC, errors.ConnectionFailed) from error
    message = unquote(trailers.get("grpc-message", f"HTTP status {trailers.get(':status')}"))
    raise from_rpc(grpc.aio.AioRpcError(code, grpc.aio.Metadata(), details, message), address)


class _Exchange(Handshaking):
    """Sends the request, collects the response's body, headers and trailers, and disconnects."""

    def __init__(self, headers: list[tuple[str, str]], request: Message) -> None:
        super().__init__()
        self.body = bytearray()
        self.metadata: dict[str, str] = {}
        self._http = H2Connection()
        self._http.initiate_connection()
        self._http.send_headers(_STREAM, headers)
        for window in (None, _STREAM):
            self._http.increment_flow_control_window(MESSAGE_BYTES_MAX, window)
        raw = request.SerializeToString()
        self._http.send_data(_STREAM, len(raw).to_bytes(_PREFIX_BYTES) + raw, end_stream=True)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.write(self._http.data_to_send())

    def data_received(self, data: bytes) -> None:
        try:
            received = self._http.receive_data(data)
        except H2Error:
            self._end(causes.NOT_GRPC)
            return
        self.transport.write(self._http.data_to_send())
        for event in received:
            if isinstance(event, events.DataReceived):
                self.body += event.data
            elif isinstance(event, events.ResponseReceived | events.TrailersReceived):
                self.metadata.update((key.decode("latin1"), x.decode("latin1")) for key, x in event.headers)
            elif isinstance(event, events.StreamEnded | events.StreamReset):
                self._end("")

    def connection_lost(self, exc: Exception | None) -> None:
        self.end_handshake(cause_of(exc) if isinstance(exc, OSError) else causes.CLOSED_BY_PEER)

    def _end(self, failure: str) -> None:
        self.end_handshake(failure)
        self.transport.abort()
