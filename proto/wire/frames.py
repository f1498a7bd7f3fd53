"""Frames: a header of nine bytes, and a payload.

    0       4      5       9
    +-------+------+-------+---------+
    | bytes | kind | call  | payload |    little-endian; `bytes`: of the payload
    +-------+------+-------+---------+

A client numbers its calls from 1. Frames of call 0 are about the connection.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from io import BytesIO
from typing import Final, NamedTuple

from quorumlog.proto.protocol import MESSAGE_BYTES_MAX

VERSION: Final = 1
HEADER: Final = struct.Struct("<IBI")
# Precedes the request of a CALL or OPEN: method number, flags, and timeout in ms (0: none).
CALL_HEADER: Final = struct.Struct("<BBI")
ROOM: Final = struct.Struct("<I")
NO_FORWARD: Final = 1  # flag: a follower rejects the request instead of forwarding it

PAYLOAD_BYTES_MAX: Final = MESSAGE_BYTES_MAX + CALL_HEADER.size


class Kind(IntEnum):
    """The type of a frame."""

    HELLO = 1  # client: a WireHello with the expected node and cluster; node: empty, to accept
    CALL = 2  # client: a request that has one response
    OPEN = 3  # client: a stream, with its request if it has only one
    MESSAGE = 4  # both: a message of a stream
    ROOM = 5  # both: a window update; the other side may send this many more bytes
    END = 6  # both: no more messages; from a node, the stream succeeded
    CANCEL = 7  # client: cancels the call
    RESPONSE = 8  # node: the response to a CALL
    REFUSED = 9  # node: a Failure; it ends the call
    ACCEPTED = 10  # node: the stream is accepted; its first message may come much later
    LEADER = 11  # node: id and address of the leader, sent whenever the leader changes
    PING = 12  # client: keepalive
    PONG = 13  # node


MESSAGE: Final = Kind.MESSAGE  # looking up a member of an enum is slow in Python 3.11
SKIPPED: Final = 256  # not sent: it stands for a frame that is too large, whose header is its payload


class BadFrame(Exception):
    """The bytes are not valid frames: the peer uses another protocol."""


class Frame(NamedTuple):
    """One frame of the fast wire: its kind, call number and payload."""

    kind: int
    call: int
    payload: bytes


class Splitter:
    """Splits a byte stream into frames."""

    def __init__(self) -> None:
        self.limit = PAYLOAD_BYTES_MAX
        self.skips = False  # a frame beyond the limit is reported as SKIPPED, instead of raising BadFrame
        self._skipping = 0  # the bytes of such a frame that are still to come
        self._header = b""  # the start of a header that is incomplete
        self._begun = 0, 0  # kind and call of the frame whose payload is incomplete
        self._payload = BytesIO()  # its getvalue() does not copy
        self._missing = 0  # bytes of that payload

    @property
    def incomplete(self) -> tuple[int, int]:
        """The buffered and the missing bytes of the payload that is arriving; zeros if there is none."""
        return self._payload.tell(), self._missing + self._skipping

    def feed(self, data: bytes | memoryview) -> list[Frame]:
        """Return the frames that are complete now. Raises BadFrame."""
        frames: list[Frame] = []
        at = 0
        if self._missing:
            at = self._payload.write(memoryview(data)[: self._missing])
            self._missing -= at
            if not self._missing:
                frames.append(Frame(*self._begun, self._payload.getvalue()))
                self._payload = BytesIO()
        elif self._skipping:
            at = min(self._skipping, len(data))
            self._skipping -= at
        elif self._header:
            data, self._header = self._header + data, b""
        end = len(data)
        while end - at >= HEADER.size:
            size, kind, call = HEADER.unpack_from(data, at)
            begin = at + HEADER.size
            at = begin + size
            if size > self.limit:
                if not self.skips:
                    raise BadFrame(f"frame too large: {size} bytes")
                frames.append(Frame(SKIPPED, call, HEADER.pack(size, kind, call)))
                self._skipping = max(0, at - end)
            elif at > end:
                self._begun, self._missing = (kind, call), at - end
                self._payload.write(memoryview(data)[begin:])
            else:
                frames.append(tuple.__new__(Frame, (kind, call, bytes(data[begin:at]))))
        if at < end:
            self._header = bytes(data[at:])
        return frames
