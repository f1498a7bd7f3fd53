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

from quorumlog.proto.protocol import MESSAGE_BYTES_MAX, Method

VERSION: Final = 1
HEADER: Final = struct.Struct("<IBI")
# Before the request of a CALL or OPEN: number of the method, flags, time to answer in ms (0: any).
CALL_HEADER: Final = struct.Struct("<BBI")
ROOM: Final = struct.Struct("<I")
NO_FORWARD: Final = 1  # flag: a node that does not lead refuses the request, it does not forward it

PAYLOAD_BYTES_MAX: Final = MESSAGE_BYTES_MAX + CALL_HEADER.size


class Kind(IntEnum):
    """What a frame is."""

    HELLO = 1  # client: a WireHello, with the node and cluster that it expects; node: empty, welcome
    CALL = 2  # client: a request that has one response
    OPEN = 3  # client: a stream, with its request if it has only one
    MESSAGE = 4  # both: a message of a stream
    ROOM = 5  # both: the other side may send so many bytes of messages more
    END = 6  # both: no more messages; of a node: the stream ended well
    CANCEL = 7  # client: the call is of no interest any more
    RESPONSE = 8  # node: to a CALL
    REFUSED = 9  # node: a Failure; it ends the call
    ACCEPTED = 10  # node: it takes the stream; a message may be long in coming
    LEADER = 11  # node: id and address of the leader that it knows, whenever that is another one
    PING = 12  # client: are you there?
    PONG = 13  # node


# The numbers of the methods: their places here. New ones go to the end.
_NUMBERED: Final = (
    Method.PRODUCE,
    Method.PRODUCE_STREAM,
    Method.FETCH,
    Method.CONSUME,
    Method.LIST_OFFSETS,
    Method.TRANSACT,
    Method.OPEN_PRODUCER,
    Method.CREATE_TOPIC,
    Method.DELETE_TOPIC,
    Method.DESCRIBE_TOPIC,
    Method.LIST_TOPICS,
    Method.MEASURE_TOPIC,
    Method.JOIN_GROUP,
    Method.COMMIT_OFFSETS,
    Method.SEEK_GROUP,
    Method.CONFIGURE_GROUP,
    Method.DELETE_GROUP,
    Method.DESCRIBE_GROUP,
    Method.OPEN_DELAYS,
    Method.INSPECT_QUEUE,
    Method.LIST_GROUPS,
    Method.STATUS,
    Method.LIST_QUOTAS,
    Method.SET_QUOTA,
    Method.SET_SETTING,
    Method.DESCRIBE_SETTINGS,
    Method.ADD_MEMBER,
    Method.REMOVE_MEMBER,
    Method.TRANSFER_LEADERSHIP,
    Method.CHECK_STOP,
    Method.UPGRADE,
    Method.LIST_PRODUCERS,
    Method.FORGET_PRODUCER,
    Method.SUM_SEGMENTS,
    Method.CONFIGURE_TOPIC,
    Method.ADD_PARTITIONS,
    Method.TRIM_TOPIC,
    Method.READ_STATE,
    Method.REDACT,
    Method.CHANGE_ACCESS,
    Method.DESCRIBE_ACCESS,
    Method.CHECK_ACCESS,
    Method.DIAGNOSE,
    Method.USE_KEY,
    Method.SET_SYNC_POLICY,
    Method.SET_MEMBER_ADDRESS,
)
METHODS: Final = {number: str(method) for number, method in enumerate(_NUMBERED)}
NUMBERS: Final = {method: number for number, method in METHODS.items()}


class BadFrame(Exception):
    """The bytes are no frames: the other side speaks something else."""


class Frame(NamedTuple):
    """See the module."""

    kind: int
    call: int
    payload: bytes


class Splitter:
    """Cuts a stream of bytes into frames."""

    def __init__(self) -> None:
        self.limit = PAYLOAD_BYTES_MAX
        self._rest = bytearray()
        self._needed = 0  # for the frame that `_rest` begins

    def feed(self, data: bytes | memoryview) -> list[Frame]:
        """Return the frames that are complete now. Raises BadFrame."""
        if self._rest:
            self._rest += data
            if len(self._rest) < self._needed:
                return []
            data, self._rest = memoryview(self._rest), bytearray()  # a large frame is copied once
        frames = []
        at, end = 0, len(data)
        self._needed = HEADER.size
        while end - at >= HEADER.size:
            size, kind, call = HEADER.unpack_from(data, at)
            if size > self.limit:
                raise BadFrame(f"a frame of {size} bytes")
            begin = at + HEADER.size
            if begin + size > end:
                self._needed = HEADER.size + size
                break
            frames.append(Frame(kind, call, bytes(data[begin : begin + size])))
            at = begin + size
        if at < end:
            self._rest += data[at:]
        return frames
