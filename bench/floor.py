"""The floor: what an awaited, replicated, synced write costs at least in Python on this machine.

The same processes, sockets, file writes and syncs as a cluster of three, and nothing else: no Raft, no
messages to encode, no retries. The leader answers when its own sync and that of one follower are done. So the
distance from here to our nodes is our own work, and the distance to zero is Python's and the kernel's.

If a consumer subscribes, the leader also tells the first follower of each commit, and that follower passes
the write on from memory.

`python -m bench.floor FILE [PORT PORT]` is one of the processes: the leader, if it gets the ports of the
followers. It prints its own port, and ends when its stdin is closed.
"""

from __future__ import annotations

import asyncio
import os
import queue
import struct
import sys
import threading
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import uvloop

DESCRIPTION: Final = "the same writes, syncs and round trips in plain asyncio"
_SIZE: Final = struct.Struct("<I")
_COUNT: Final = struct.Struct("<Q")
_FILE_BYTES: Final = 64 << 20
_MARK: Final = bytes(24)  # a log also writes down how far it is durable
_SUBSCRIBE, _COMMITTED = b"s", b"c"  # all other frames of clients and of the leader are writes

Take = Callable[["Frames", bytes], None]


class Frames(asyncio.Protocol):
    """Frames with their size before them; `take` gets each one."""

    def __init__(self, take: Take) -> None:
        self._take = take
        self._rest = b""
        self.transport: Any = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio."""
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        """See asyncio."""
        data, at = self._rest + data, 0
        while len(data) >= at + _SIZE.size:
            end = at + _SIZE.size + _SIZE.unpack_from(data, at)[0]
            if len(data) < end:
                break
            self._take(self, data[at + _SIZE.size : end])
            at = end
        self._rest = data[at:]

    def send(self, frame: bytes) -> None:
        """Write a frame."""
        self.transport.write(_SIZE.pack(len(frame)) + frame)


class SyncedFile:
    """A preallocated file, with a thread for its syncs; `durable` gets how many appended frames are safe."""

    def __init__(self, path: Path, durable: Callable[[int], None]) -> None:
        self._descriptor = os.open(path, os.O_CREAT | os.O_RDWR | os.O_TRUNC)
        os.posix_fallocate(self._descriptor, 0, _FILE_BYTES)
        os.fsync(self._descriptor)
        self._end = len(_MARK)
        self._durable = durable
        self._appended = 0
        self._target = 0  # of the sync under way, or of the last one
        self._is_busy = False
        self._loop = asyncio.get_running_loop()
        self._orders: queue.SimpleQueue[None] = queue.SimpleQueue()
        threading.Thread(target=self._run, daemon=True).start()

    def append(self, frame: bytes) -> None:
        """Write a frame, and begin a sync if none is under way."""
        if self._end + len(frame) > _FILE_BYTES:
            self._end = len(_MARK)
        os.pwrite(self._descriptor, frame, self._end)
        self._end += len(frame)
        self._appended += 1
        self._begin()

    def _begin(self) -> None:
        if not self._is_busy and self._target < self._appended:
            self._is_busy, self._target = True, self._appended
            self._orders.put(None)

    def _run(self) -> None:
        while True:
            self._orders.get()
            os.pwrite(self._descriptor, _MARK, 0)
            os.fdatasync(self._descriptor)
            self._loop.call_soon_threadsafe(self._done)

    def _done(self) -> None:
        self._is_busy = False
        self._durable(self._target)
        self._begin()


class Follower:
    """Appends each frame, and says how many are durable."""

    def __init__(self, path: Path) -> None:
        self._file = SyncedFile(path, lambda count: self._leader.send(_COUNT.pack(count)))
        self._leader: Frames
        self._consumer: Frames | None = None
        self._uncommitted: deque[bytes] = deque()

    def take(self, sender: Frames, frame: bytes) -> None:
        """Handle a subscription, a commit, or a write."""
        if frame == _SUBSCRIBE:
            self._consumer = sender
            sender.send(b"")
        elif frame == _COMMITTED:
            assert self._consumer is not None
            self._consumer.send(self._uncommitted.popleft())
        else:
            self._leader = sender
            self._file.append(frame)
            if self._consumer is not None:
                self._uncommitted.append(frame)


class Leader:
    """Appends each frame, passes it on, and answers when two of three processes have it on disk."""

    def __init__(self, path: Path) -> None:
        self._file = SyncedFile(path, lambda count: self._held("", count))
        self._followers: list[Frames] = []
        self._ports: list[str] = []
        self._holds: dict[str, int] = {}  # how many frames are durable, by the follower's port; "": here
        self._waiting: deque[Frames] = deque()
        self._answered = 0
        self._has_consumer = False

    async def follow(self, port: str) -> None:
        """Connect to a follower."""
        connection = await _connect(port, lambda _, frame: self._held(port, _COUNT.unpack(frame)[0]))
        self._followers.append(connection)
        self._ports.append(port)

    def take(self, sender: Frames, frame: bytes) -> None:
        """Handle a subscription or a write."""
        if frame == _SUBSCRIBE:
            self._has_consumer = True
            return
        self._waiting.append(sender)
        self._file.append(frame)
        for follower in self._followers:
            follower.send(frame)

    def _held(self, who: str, count: int) -> None:
        self._holds[who] = count
        own, *others = (self._holds.get(name, 0) for name in ("", *self._ports))
        committed = min(own, max(others))
        while self._answered < committed and self._waiting:
            self._answered += 1
            if self._has_consumer:
                self._followers[0].send(_COMMITTED)
            self._waiting.popleft().send(b"")


async def _connect(port: str, take: Take) -> Frames:
    loop = asyncio.get_running_loop()
    return (await loop.create_connection(lambda: Frames(take), "127.0.0.1", int(port)))[1]


async def _serve(path: Path, ports: Sequence[str]) -> None:
    node = Leader(path) if ports else Follower(path)
    if isinstance(node, Leader):
        for port in ports:
            await node.follow(port)
    server = await asyncio.get_running_loop().create_server(lambda: Frames(node.take), "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.read)


@dataclass(frozen=True, slots=True)
class Floor:
    """The processes, and a client's connection to the leader."""

    pids: list[int]
    connection: Frames
    answers: deque[asyncio.Future[None]]
    follower_port: str

    async def write(self, payload: bytes) -> None:
        """Write, and return when it is answered."""
        answer = asyncio.get_running_loop().create_future()
        self.answers.append(answer)
        self.connection.send(payload)
        await answer

    @asynccontextmanager
    async def consumer(self) -> AsyncIterator[Callable[[], Awaitable[bytes]]]:
        """Subscribe at a follower, once and between writes. Yield a function that reads the next write."""
        arrived: asyncio.Queue[bytes] = asyncio.Queue()
        connection = await _connect(self.follower_port, lambda _, frame: arrived.put_nowait(frame))
        with closing(connection.transport):
            connection.send(_SUBSCRIBE)
            await arrived.get()
            self.connection.send(_SUBSCRIBE)
            yield arrived.get


@asynccontextmanager
async def floor(directory: Path) -> AsyncIterator[Floor]:
    """Start a leader and two followers, and end them."""
    answers: deque[asyncio.Future[None]] = deque()
    pids: list[int] = []

    async def started(stack: AsyncExitStack, *ports: str) -> str:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "bench.floor", str(directory / f"floor-{len(pids)}"), *ports),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
        )
        assert process.stdin is not None
        assert process.stdout is not None
        stack.push_async_callback(process.wait)
        stack.callback(process.stdin.close)
        pids.append(process.pid)
        return (await process.stdout.readline()).decode().strip()

    async with AsyncExitStack() as stack:
        followers = [await started(stack), await started(stack)]
        port = await started(stack, *followers)
        connection = await _connect(port, lambda _, __: answers.popleft().set_result(None))
        stack.callback(connection.transport.close)
        yield Floor(pids, connection, answers, followers[0])


if __name__ == "__main__":
    uvloop.run(_serve(Path(sys.argv[1]), sys.argv[2:]))
