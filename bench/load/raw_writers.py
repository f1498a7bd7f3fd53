"""Writers that each keep one request in flight. They send prepared frames, so that they take little CPU."""

from __future__ import annotations

import asyncio
import struct
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final

import hpack

from bench.load.h2load import MESSAGE_PREFIX, Rpc
from quorumlog.proto import service_pb2
from quorumlog.proto.grpc_names import split_address
from quorumlog.proto.methods import Method
from quorumlog.proto.wire.frames import CALL_HEADER, HEADER, VERSION, Kind, Splitter

# HTTP/2, from RFC 9113.
_PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME: Final = struct.Struct(">IBI")  # the size in three bytes and the type in one; flags; stream
_DATA, _HEADERS, _SETTINGS, _PING, _WINDOW_UPDATE = 0, 1, 4, 6, 8
_ACK, _END_HEADERS = 1, 4
_INITIAL_WINDOW_SIZE: Final = 4
_WINDOW_BYTES: Final = 1 << 30  # enough for a whole run


class RawWriter(asyncio.Protocol):
    """One connection."""

    def __init__(self, rpc: Rpc) -> None:
        self.acknowledged = 0
        self.transport: Any = None
        self._rpc = rpc


class WireWriter(RawWriter):
    """Writes over the fast wire."""

    def __init__(self, rpc: Rpc) -> None:
        super().__init__(rpc)
        self._splitter = Splitter()
        self._call = CALL_HEADER.pack(Method.PRODUCE.number, 0, 0) + rpc.request

    def connection_made(self, transport: Any) -> None:
        """Send the greeting."""
        self.transport = transport
        self._send(Kind.HELLO, 0, service_pb2.WireHello(version=VERSION).SerializeToString())

    def data_received(self, data: bytes) -> None:
        """Follow each response with the next request."""
        for frame in self._splitter.feed(data):
            if frame.kind == Kind.RESPONSE:
                self.acknowledged += 1
            if frame.kind in (Kind.HELLO, Kind.RESPONSE, Kind.REFUSED):
                self._send(Kind.CALL, frame.call + 1, self._call)

    def _send(self, kind: Kind, call: int, payload: bytes) -> None:
        self.transport.write(HEADER.pack(len(payload), kind, call) + payload)


class StreamWriter(RawWriter):
    """Writes on a gRPC stream. One small message in flight needs no flow control, and fits one frame."""

    def __init__(self, rpc: Rpc) -> None:
        super().__init__(rpc)
        self._received = b""

    def connection_made(self, transport: Any) -> None:
        """Open the stream, and send its first request."""
        self.transport = transport
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":path": str(self._rpc.path),
            ":authority": self._rpc.address,
            "content-type": "application/grpc",
            "te": "trailers",
        }
        transport.write(_PREFACE)
        self._send(_SETTINGS, 0, 0, struct.pack(">HI", _INITIAL_WINDOW_SIZE, _WINDOW_BYTES))
        self._send(_WINDOW_UPDATE, 0, 0, _WINDOW_BYTES.to_bytes(4))
        self._send(_HEADERS, _END_HEADERS, 1, hpack.Encoder().encode(headers.items()))
        self._send(_DATA, 0, 1, self._rpc.framed)

    def data_received(self, data: bytes) -> None:
        """Follow each response with the next request."""
        self._received += data
        while len(self._received) >= _FRAME.size:
            size_and_kind, flags, _ = _FRAME.unpack_from(self._received)
            size, kind = divmod(size_and_kind, 256)
            end = _FRAME.size + size
            if len(self._received) < end:
                return
            self._handle(kind, flags, self._received[_FRAME.size : end])
            self._received = self._received[end:]

    def _handle(self, kind: int, flags: int, payload: bytes) -> None:
        if kind == _DATA and payload:
            self.acknowledged += self._is_success(payload[MESSAGE_PREFIX.size :])
            self._send(_DATA, 0, 1, self._rpc.framed)
        elif kind == _SETTINGS and not flags & _ACK:
            self._send(_SETTINGS, _ACK, 0, b"")
        elif kind == _PING and not flags & _ACK:
            self._send(_PING, _ACK, 0, payload)

    def _is_success(self, response: bytes) -> bool:
        if self._rpc.path != Method.PRODUCE_STREAM:  # a failure ends other streams
            return True
        results = service_pb2.ProduceResponse.FromString(response).results
        return len(results) == 1 and not results[0].HasField("failure")

    def _send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.transport.write(_FRAME.pack(len(payload) << 8 | kind, flags, stream) + payload)


@asynccontextmanager
async def writing(kind: Callable[[Rpc], RawWriter], rpc: Rpc, count: int) -> AsyncIterator[list[RawWriter]]:
    """Run `count` writers until the block ends."""
    loop = asyncio.get_running_loop()
    host, port = split_address(rpc.address)
    writers: list[RawWriter] = []
    try:
        for _ in range(count):
            transport, writer = await loop.create_connection(lambda: kind(rpc), host, port)
            transport.pause_reading()  # the load begins once all are connected
            writers.append(writer)
        for writer in writers:
            writer.transport.resume_reading()
        yield writers
    finally:
        for writer in writers:
            writer.transport.abort()


async def acknowledged_per_s(writers: Sequence[RawWriter], seconds: float) -> float:
    """Return the rate of successful writes during the next seconds."""
    before = sum(each.acknowledged for each in writers)
    began_s = time.perf_counter()
    await asyncio.sleep(seconds)
    return (sum(each.acknowledged for each in writers) - before) / (time.perf_counter() - began_s)
