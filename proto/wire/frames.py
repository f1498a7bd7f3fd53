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
        self._rest = bytearray()
        self._needed = 0  # bytes needed to complete the frame that `_rest` begins

    def feed(self, data: bytes | memoryview) -> list[Frame]:
        """Return the frames that are complete now. Raises BadFrame."""
        if self._rest:
            self._rest += data
            if len(self._rest) < self._needed:
                return []
            data, self._rest = memoryview(self._rest), bytearray()  # a large frame is copied once
        frames: list[Frame] = []
        at, end = 0, len(data)
        self._needed = HEADER.size
        while end - at >= HEADER.size:
            size, kind, call = HEADER.unpack_from(data, at)
            if size > self.limit:
                raise BadFrame(f"frame too large: {size} bytes")
            begin = at + HEADER.size
            if begin + size > end:
                self._needed = HEADER.size + size
                break
            frames.append(tuple.__new__(Frame, (kind, call, bytes(data[begin : begin + size]))))
            at = begin + size
        if at < end:
            self._rest += data[at:]
        return frames
