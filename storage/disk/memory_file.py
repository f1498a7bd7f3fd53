"""An archive file, or a part of one, in memory."""

from __future__ import annotations

from collections.abc import Sequence

from quorumlog.proto.checksum import Buffer


class MemoryFile:
    """An append-only File in memory."""

    def __init__(self, content: bytearray) -> None:
        self._content = content

    def pread(self, size: int, position: int) -> bytes:
        return bytes(memoryview(self._content)[position : position + size])

    pread_cached = pread

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        assert position == len(self._content), "archive files must be written sequentially"
        for buffer in buffers:
            self._content += buffer
        return len(self._content) - position

    def fsync(self) -> None:
        """Do nothing: the file is not durable."""

    fdatasync = fsync

    def size(self) -> int:
        return len(self._content)

    def map(self, size: int) -> memoryview:
        return memoryview(self._content).toreadonly()[:size]
