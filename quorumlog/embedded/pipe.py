"""Pipe: messages from one end of a stream to the other, within one event loop."""

from __future__ import annotations

from collections import deque

from quorumlog.node.raft_group.signal import Signal


class Pipe:
    """One direction of a stream.

    - At most one message waits: a writer waits until the reader takes the one before.
    - A reader still gets the messages from before `close`.
    """

    def __init__(self) -> None:
        self._messages: deque[bytes] = deque()
        self._changed = Signal()
        self._closed = False

    async def write(self, message: bytes) -> bool:
        """Pass a message on; return False if the pipe is closed."""
        while self._messages and not self._closed:
            await self._changed.wait(self._changed.count)
        if self._closed:
            return False
        self._messages.append(message)
        self._changed.fire()
        return True

    async def read(self) -> bytes | None:
        """Return the next message, None after the last one."""
        while not self._messages:
            if self._closed:
                return None
            await self._changed.wait(self._changed.count)
        message = self._messages.popleft()
        self._changed.fire()
        return message

    def close(self) -> None:
        """End the messages."""
        self._closed = True
        self._changed.fire()
