"""RawWire: a connection to the fast wire that does what no client does."""

from __future__ import annotations

import asyncio
import contextlib
import ssl

from google.protobuf.message import Message

from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_PATH, Method
from quorumlog.proto.wire.frames import CALL_HEADER, HEADER, VERSION, Frame, Kind


class RawWire:
    """Sends what it is told, and reads frames."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def connect(
        cls, address: str, tls: ssl.SSLContext | None = None, *, greets: bool = True
    ) -> RawWire:
        """Open a connection, and say hello unless told otherwise."""
        host, _, port = address.rpartition(":")
        made = cls(*await asyncio.open_connection(host, int(port), ssl=tls, limit=1 << 25))
        if greets:
            made.hello()
            assert (await made.read()).kind == Kind.HELLO
        return made

    def hello(self, **fields: object) -> None:
        """Greet the node."""
        hello = service_pb2.WireHello(**{"version": VERSION, **fields})  # type: ignore[arg-type]
        self.send(Kind.HELLO, 0, hello.SerializeToString())

    def send(self, kind: int, number: int, payload: bytes = b"") -> None:
        """Send a frame."""
        self.send_raw(HEADER.pack(len(payload), kind, number) + payload)

    def send_raw(self, data: bytes) -> None:
        """Send bytes."""
        self._writer.write(data)

    def begin(
        self, number: int, method: str, request: Message, *, kind: int = Kind.CALL, timeout_ms: int = 0
    ) -> None:
        """Begin a call."""
        header = CALL_HEADER.pack(BY_PATH[method].number, 0, timeout_ms)
        self.send(kind, number, header + request.SerializeToString())

    def follow(self, number: int, request: service_pb2.FetchStreamRequest) -> None:
        """Open a fetch stream, and send its first request."""
        self.begin(number, Method.FETCH_STREAM, service_pb2.FetchStreamRequest(), kind=Kind.OPEN)
        self.send(Kind.MESSAGE, number, request.SerializeToString())

    async def read(self) -> Frame:
        """Return the next frame that is not about the leader. Raises IncompleteReadError at the end."""
        while True:
            size, kind, number = HEADER.unpack(await self._reader.readexactly(HEADER.size))
            frame = Frame(kind, number, await self._reader.readexactly(size))
            if kind != Kind.LEADER:
                return frame

    async def failure(self) -> service_pb2.Failure:
        """Return why the next call was refused."""
        while (frame := await self.read()).kind == Kind.ACCEPTED:
            pass
        assert frame.kind == Kind.REFUSED
        return service_pb2.Failure.FromString(frame.payload)

    async def has_ended(self) -> bool:
        """Wait for the node to close the connection; False: it says something instead."""
        try:
            return await self._reader.read(1) == b""
        except ConnectionError:
            return True

    async def ends(self) -> bool:
        """Read all that the node says until it closes the connection."""
        try:
            while await self._reader.read(1 << 20):
                pass
        except ConnectionError:
            pass
        return True

    def stop_reading(self) -> None:
        """Take nothing any more."""
        self._writer.transport.pause_reading()  # type: ignore[attr-defined]

    async def close(self) -> None:
        """Break it."""
        self._writer.transport.abort()
        with contextlib.suppress(ConnectionError):
            await self._writer.wait_closed()
