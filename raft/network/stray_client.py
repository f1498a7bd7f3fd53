"""Sends a gRPC error with the right address to a client that connected to the peer port by mistake.

It implements only the necessary part of HTTP/2: the server's settings, and a response without a body to each
request. The connection stays open until the client leaves, or the transport's timeout closes it.
"""

from __future__ import annotations

from collections.abc import Callable

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

_HEADERS, _SETTINGS = 1, 4  # types of frames
_ACK, _END_STREAM_AND_HEADERS = 0x1, 0x5  # flags
_FRAME_HEADER_BYTES = 9
_STATUS_200 = b"\x88"  # ":status: 200", from HPACK's static table
_UNAVAILABLE = "14"
_BYTES_MAX = 64 * 1024  # of a frame that is not complete


class StrayClient:
    """Answers gRPC requests sent to the peer port with an error that names the correct client address."""

    def __init__(self, write: Callable[[bytes], None], message: str) -> None:
        self._write = write
        self._pending = b""
        self._answer = _STATUS_200 + b"".join(
            b"\0" + _string(name) + _string(value)
            for name, value in (
                ("content-type", "application/grpc"),
                ("grpc-status", _UNAVAILABLE),
                ("grpc-message", message),
            )
        )
        write(_frame(_SETTINGS, 0, 0, b""))

    def received(self, data: bytes) -> None:
        """Parse HTTP/2 frames and answer requests with an error. Raises ValueError for a huge frame."""
        self._pending = (self._pending + data).removeprefix(PREFACE)
        while len(self._pending) >= _FRAME_HEADER_BYTES:
            end = _FRAME_HEADER_BYTES + int.from_bytes(self._pending[:3])
            if len(self._pending) < end:
                break
            kind, flags = self._pending[3:5]
            stream = int.from_bytes(self._pending[5:9]) & 0x7FFFFFFF
            self._pending = self._pending[end:]
            if kind == _SETTINGS and not flags & _ACK:
                self._write(_frame(_SETTINGS, _ACK, 0, b""))
            elif kind == _HEADERS:
                self._write(_frame(_HEADERS, _END_STREAM_AND_HEADERS, stream, self._answer))
        if len(self._pending) > _BYTES_MAX:
            raise ValueError("a client at the peer port sent too much data")


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def _string(text: str) -> bytes:
    """Encode a string in HPACK, without Huffman coding."""
    data = text.encode("ascii", "replace")
    if len(data) < 0x7F:
        return bytes((len(data),)) + data
    rest, size = len(data) - 0x7F, bytearray((0x7F,))
    while rest >= 0x80:
        size.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes(size) + bytes((rest,)) + data
