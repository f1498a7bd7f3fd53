"""Assigns streams to connections. No I/O."""

from __future__ import annotations

from collections import Counter
from itertools import count
from typing import Final

from quorumlog.proto.protocol import STREAMS_PER_CONNECTION

FOR_CALLS: Final = 0  # the connection without streams: calls never wait behind them


class StreamPlaces:
    """Counts the streams of each connection. An address and a number from 1 on identify one."""

    def __init__(self) -> None:
        self._streams: Counter[tuple[str, int]] = Counter()

    def take(self, address: str) -> int:
        """Return the number of a connection with room for one more stream, and count the stream."""
        number = next(
            each for each in count(FOR_CALLS + 1) if self._streams[address, each] < STREAMS_PER_CONNECTION
        )
        self._streams[address, number] += 1
        return number

    def give_back(self, address: str, number: int) -> None:
        """Free the place of a stream that has ended."""
        self._streams[address, number] -= 1
        assert self._streams[address, number] >= 0, (address, number)
        if not self._streams[address, number]:
            del self._streams[address, number]
