"""One request and its response on a connection, within the node's memory budgets."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from starlette.types import Receive, Scope, Send

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.http.api.errors import HttpRefusal
from quorumlog.node.http.api.gzip_body import inflate, inflated_bytes_max
from quorumlog.node.http.server import CONNECTION, REQUEST_S, HttpConnection
from quorumlog.node.requests.call import CallerGone
from quorumlog.node.requests.request_budget import SMALL_BYTES, Awaiting, Charge, RequestBudget
from quorumlog.node.requests.response_budget import ResponseBudget, ResponseSlot
from quorumlog.proto.checksum import Buffer
from quorumlog.proto.protocol import MIB
from quorumlog.proto.reason import Reason

BODY_BYTES_MAX: Final = 4 * MIB  # as text it can take four times as much, and so can a string in it
CLOSE: Final = b"connection", b"close"
_CHUNK_BYTES: Final = 64 * 1024  # of a response, so that the transport never copies a large one
_UNCOUNTED_BYTES: Final = 16 * 1024  # a stream may hold this much beside the response budget


class Exchange:
    """The I/O of a request. `close` must follow."""

    def __init__(
        self, scope: Scope, receive: Receive, send: Send, requests: RequestBudget, responses: ResponseBudget
    ) -> None:
        self.connection: HttpConnection = scope["state"][CONNECTION]()
        self.peer = self.connection.peer
        self.method: str = scope["method"]
        self.path: str = scope["path"]
        self.is_chunked: bool = scope["http_version"] != "1.0"  # its response, if that has no length
        self.query: bytes = scope["query_string"]
        self.response_headers: list[tuple[bytes, bytes]] = []
        self.has_begun = False  # the status code is sent
        self.responses = responses
        self._headers: dict[bytes, bytes] = dict(scope["headers"])
        self._receive = receive
        self._send = send
        self._requests = requests
        self._charge: Charge | None = None
        self._granted: asyncio.Event | None = None
        self._slot: ResponseSlot | None = None

    def header(self, name: bytes) -> str:
        """Return a header of the request; empty if it is absent."""
        return self._headers.get(name, b"").decode("latin-1")

    def close(self) -> None:
        if self._charge is not None:
            self._charge.release()
        self.release()

    # The request.

    @property
    def body_bytes_max(self) -> int:
        """The announced size of the body, or the limit if it is chunked."""
        if b"transfer-encoding" in self._headers:
            return BODY_BYTES_MAX
        return int(self._headers.get(b"content-length", 0))

    async def read_body(self, conversions: ConversionQueue) -> bytearray:
        """Return the body, inflated if need be. It stays charged until `close`. Raises Refusal, CallerGone.

        As on the fast wire, SMALL_BYTES may arrive before the charge, unless the client offers to wait.
        One charge covers both forms of a gzip body: requests that each waited for a second could deadlock.
        """
        is_gzip = self._is_gzip()
        _check_size(self.body_bytes_max)
        body = bytearray()
        has_more = b"expect" in self._headers or await self._read_part(body)
        size = self.body_bytes_max if has_more else len(body)
        if is_gzip:
            size += BODY_BYTES_MAX if has_more else inflated_bytes_max(body, BODY_BYTES_MAX)
        charge = self._charge = self._requests.charge(size, self)
        if charge.is_waiting:
            await self._wait_for_memory(REQUEST_S)
        if has_more:
            await self._read_rest(body, charge)
        if is_gzip:
            if charge.is_waiting:  # it was parked just before its last bytes
                await self._wait_for_memory(None)
            body = await inflate(body, BODY_BYTES_MAX, conversions)
        if has_more or is_gzip:
            charge.correct(len(body), charge.pool)
        return body

    def on_granted(self) -> None:
        if self._granted is not None:
            self._granted.set()

    def abort(self) -> None:
        self.connection.transport.abort()

    def _is_gzip(self) -> bool:
        coding = self.header(b"content-encoding").lower()
        if coding not in ("", "identity", "gzip"):
            self.response_headers.append((b"accept-encoding", b"gzip"))
            raise HttpRefusal(415, "Content-Encoding: expected gzip, or an uncompressed body")
        return coding == "gzip"

    async def _read_rest(self, body: bytearray, charge: Charge) -> None:
        charge.awaiting = Awaiting.REST
        charge.note_progress(len(body))
        while await self._read_part(body):
            if charge.is_waiting:  # it is parked; after a timeout, its retry would lose its place
                await self._wait_for_memory(None)
        charge.awaiting = None

    async def _read_part(self, body: bytearray) -> bool:
        """Read about SMALL_BYTES more, or until the charge is parked. Return whether the body continues."""
        wanted = len(body) + SMALL_BYTES
        try:
            async with asyncio.timeout(REQUEST_S):
                while len(body) < wanted:
                    message = await self._receive()
                    if message["type"] != "http.request":
                        raise CallerGone
                    body += message["body"]
                    _check_size(len(body))
                    if not message["more_body"]:
                        return False
                    if self._charge is not None:
                        self._charge.note_progress(len(message["body"]))
                        if self._charge.is_waiting:
                            break
        except TimeoutError:
            self.response_headers.append(CLOSE)
            raise HttpRefusal(408, f"body: it stalled after {len(body)} bytes") from None
        return True

    async def _wait_for_memory(self, timeout_s: float | None) -> None:
        self._granted = asyncio.Event()
        if self.connection.cycle.more_body:  # otherwise a pause would only hide that the caller has left
            self.connection.flow.pause_reading()
        try:
            async with asyncio.timeout(timeout_s):
                await self._granted.wait()
        except TimeoutError:
            raise Refusal(Reason.BUSY, "the node has no memory for more requests; retry later") from None
        self.connection.flow.resume_reading()

    # The response.

    async def reserve(self, size: int) -> None:
        """Wait for buffer space for the next write. Raises Refusal (BUSY)."""
        self.release()
        self._slot = await self.responses.reserve(size)

    def release(self) -> None:
        if self._slot is not None:
            self._slot.release()
            self._slot = None

    async def begin(self, code: int, headers: Sequence[tuple[bytes, bytes]]) -> None:
        self.has_begun = True
        if code >= 400 and b"expect" in self._headers:  # the client may or may not send its body now
            self.response_headers.append(CLOSE)
        headers = [*headers, *self.response_headers]
        await self._send({"type": "http.response.start", "status": code, "headers": headers})

    async def write(self, data: Buffer, *, is_last: bool = False) -> None:
        """Send a part of the body. It counts against the response budget until the client takes it."""
        self._hold(len(data))
        for start in range(0, len(data) or 1, _CHUNK_BYTES):
            end = start + _CHUNK_BYTES
            has_more = end < len(data) or not is_last
            await self._send(
                {"type": "http.response.body", "body": bytes(data[start:end]), "more_body": has_more}
            )
        await self.connection.flow.drain()
        self.release()

    @property
    def is_drained(self) -> bool:
        """Whether the socket has taken all that was written, and may get more."""
        transport = self.connection.transport
        return not (transport.get_write_buffer_size() or transport.is_closing())

    def write_now(self, chunks: Sequence[tuple[int, bytes]]) -> int:
        """Send the result of `body_chunks` until the socket is full. Return how much of the body is sent.

        The exchange must be drained, and its response chunked. At most one chunk stays in memory.
        """
        sent = 0
        for size, chunk in chunks:
            if sent and not self.is_drained:
                break
            self.connection.transport.write(chunk)
            sent += size
        return sent

    async def send_json(self, code: int, body: bytes | bytearray) -> None:
        if self.connection.flow.write_paused:  # the head waits for an earlier response
            self._hold(len(body))
        await self.begin(
            code, ((b"content-type", b"application/json"), (b"content-length", b"%d" % len(body)))
        )
        await self.write(body, is_last=True)

    def _hold(self, size: int) -> None:
        self.release()
        self._slot = self.responses.hold(size)
        self._slot.sent_to(lambda: self.peer)


def body_chunks(data: bytes | bytearray) -> list[tuple[int, bytes]]:
    """Return the pieces of a body in HTTP's chunked encoding, each with its size in the body."""
    pieces = [
        bytes(data[start : start + _UNCOUNTED_BYTES]) for start in range(0, len(data), _UNCOUNTED_BYTES)
    ]
    return [(len(each), b"%x\r\n%b\r\n" % (len(each), each)) for each in pieces]


def _check_size(size: int) -> None:
    if size > BODY_BYTES_MAX:
        raise HttpRefusal(
            413, f"body: expected at most {BODY_BYTES_MAX} bytes, got {size}; split the request"
        )
