"""FetchWindow: how many chunks of a file a voter keeps in flight from a peer. No I/O, no clock."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

CHUNKS_MAX: Final = 24  # 120 MB/s at a round trip of 100 ms
IDLE_S: Final = 5.0  # after this long without a chunk, the measurements no longer describe the link


class Sent(NamedTuple):
    """When a chunk was requested, and how many bytes had been received by then."""

    at_s: float
    received: int


class FetchWindow:
    """Fills a link with chunks without building a queue, since heartbeats and entries would wait in it.

    The window is the measured delivery rate times the allowed delay of a reply. That delay is twice the
    shortest round trip seen, and at most `delay_s_max`. So the window doubles with each round trip while only
    latency limits the rate, and is one chunk on a link that needs longer than that to carry a chunk.
    """

    def __init__(self, chunk_bytes: int, delay_s_max: float) -> None:
        self._chunk_bytes = chunk_bytes
        self._delay_s_max = delay_s_max
        self._chunks = 1
        self._peer_id = ""
        self._received = 0
        self._heard_s = -math.inf
        self._round_trip_s = math.inf

    def chunks(self, peer_id: str, now_s: float) -> int:
        """Return how many chunks may be in flight from this peer."""
        if peer_id != self._peer_id or now_s > self._heard_s + IDLE_S:
            self._peer_id, self._chunks, self._round_trip_s = peer_id, 1, math.inf
        return self._chunks

    def sent(self, now_s: float) -> Sent:
        """Return what `received` needs to know about a request that is sent now."""
        return Sent(now_s, self._received)

    def received(self, peer_id: str, sent: Sent, size: int, now_s: float) -> None:
        """Adjust the window after a reply of `size` bytes."""
        delay_s = now_s - sent.at_s
        if peer_id != self._peer_id or delay_s <= 0:
            return
        self._received += size
        self._heard_s, self._round_trip_s = now_s, min(self._round_trip_s, delay_s)
        allowed_s = min(2 * self._round_trip_s, self._delay_s_max)
        chunks = math.ceil((self._received - sent.received) / delay_s * allowed_s / self._chunk_bytes)
        if delay_s <= allowed_s:  # a timely reply with a low rate only shows that little was requested
            chunks = max(chunks, self._chunks)
        self._chunks = max(1, min(chunks, CHUNKS_MAX))
