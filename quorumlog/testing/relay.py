"""A TCP proxy between the nodes of a test cluster, which injects network faults.

Each node has a proxy port that its peers connect to; the first frame identifies the connecting node. Faults
are set per link, which is one direction of the traffic between two nodes:

    delay_s, jitter_s   add fixed and random latency, without reordering
    stall               the fraction of data chunks that are delayed by 200 ms, to simulate packet loss
    rate                limits the bandwidth, in bytes per second
    hold                holds back all data until the fault is lifted, to simulate a network partition
    lose                discards all data; a connection that has lost some is reset when the fault is lifted
    cut, refuse         "cut" resets the open connections, and "refuse" rejects new ones

TCP hides reordered and repeated packets, so there is no fault for them.

TLS hides the first frame, so the relay then terminates TLS: it accepts with the certificate of the dialled
node, and dials with that of the connecting node. It can also stand before any other server, as a plain proxy.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import ssl
import struct
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Self

from quorumlog.client import Tls
from quorumlog.proto.grpc_names import split_address
from quorumlog.proto.peer_pb2 import PeerMessage

_PREFIX: Final = struct.Struct("<III")
_CHUNK_BYTES: Final = 64 * 1024
_CHUNKS_MAX: Final = 64  # waiting in one direction: about what the buffers of a socket hold
_RETRANSMISSION_S: Final = 0.2  # the minimum on Linux
_HELLO_BYTES_MAX: Final = 64 * 1024
_POLL_S: Final = 0.05
_PACKET_BYTES: Final = 1_500
_NO_LINGER: Final = struct.pack("ii", 1, 0)

Link = tuple[str, str]  # from, to
_Chunk = tuple[float, int, bytes]  # when it is due, the relay's count of heals when it arrived, and its data


@dataclass(slots=True)
class Shape:
    """The simulated network faults on the traffic from one node to another."""

    delay_s: float = 0.0
    jitter_s: float = 0.0
    stall: float = 0.0
    rate: float = 0.0
    hold: bool = False
    lose: bool = False


@dataclass(eq=False, slots=True)
class Pipe:
    """A connection between two nodes through the relay."""

    dialler: str
    dialled: str
    writers: tuple[asyncio.StreamWriter, asyncio.StreamWriter]  # to the dialler, to the dialled
    delivers_at_eof: bool  # or an EOF discards the data in flight, as the crash of a node does
    has_lost_data: bool = False  # its byte stream has a hole, so it cannot be used again

    def abort(self) -> None:
        """Break the connection, discarding the data in flight."""
        for writer in self.writers:
            writer.transport.abort()

    def reset(self) -> None:
        """Like abort(), but both ends get a TCP reset."""
        for writer in self.writers:
            _reset(writer)


@dataclass(slots=True)
class Relay:
    """Proxies all peer connections of a cluster, and applies the faults of each link."""

    dice: random.Random = field(default_factory=random.Random)
    tls: Mapping[str, Tls] = field(default_factory=dict)  # the certificate of each node, if they use TLS
    shapes: dict[Link, Shape] = field(default_factory=dict)
    refused: set[Link] = field(default_factory=set)
    pipes: set[Pipe] = field(default_factory=set)
    changed: asyncio.Condition = field(default_factory=asyncio.Condition)
    _heal_count: int = 0
    _servers: list[asyncio.Server] = field(default_factory=list)
    _joining: set[asyncio.Task[None]] = field(default_factory=set)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def shape(self, link: Link) -> Shape:
        """Return the fault settings for the traffic of a (source node, target node) pair."""
        return self.shapes.setdefault(link, Shape())

    async def serve(self, node: str, listen: str, target: str, *, dialler: str = "") -> str:
        """Listen for the connections to one node, and pass them on to `target`. Return the listen address.

        With `dialler`, all connections count as coming from that name, and may speak any protocol.
        """
        host, port = split_address(listen)

        async def accepted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None, "the connection handler must run in an asyncio task"
            self._joining.add(task)
            try:
                await self._join(dialler, node, target, reader, writer)
            except (OSError, asyncio.IncompleteReadError, ValueError):
                pass  # one end has closed, or is no node; nodes dial again
            except asyncio.CancelledError:
                pass  # by close(); asyncio would log a cancelled task of a stream as an error
            finally:
                self._joining.discard(task)
                writer.transport.abort()

        context = ssl_context(self.tls[node], ssl.PROTOCOL_TLS_SERVER) if self.tls else None
        server = await asyncio.start_server(accepted, host, port, limit=_CHUNK_BYTES, ssl=context)
        self._servers.append(server)
        return f"{host}:{server.sockets[0].getsockname()[1]}"

    async def intercept(self, pipe: Pipe, link: Link, chunk: bytes) -> bytes:
        """Return what to forward for a chunk. An override may wait, or raise OSError to break the pipe."""
        return chunk

    async def close(self) -> None:
        """Stop listening, and break all connections."""
        for server in self._servers:
            server.close()
        joining = list(self._joining)
        for task in joining:
            task.cancel()
        await asyncio.gather(*joining, return_exceptions=True)

    async def _join(
        self,
        named: str,
        dialled: str,
        target: str,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        first, dialler = (b"", named) if named else await _hello(reader)
        context = self._context_of(dialler, writer) if self.tls else None
        if {(dialler, dialled), (dialled, dialler)} & self.refused:
            _reset(writer)
            return
        await self._released((dialler, dialled))  # a dropped SYN: no connection before the hold ends
        if reader.at_eof():  # the dialler has given up meanwhile
            return
        host, port = split_address(target)
        try:
            node_reader, node_writer = await asyncio.open_connection(
                host, port, limit=_CHUNK_BYTES, ssl=context
            )
        except OSError:
            await self._close_when_noticed((dialled, dialler), reader, writer)
            return
        node_writer.write(first)
        pipe = Pipe(dialler, dialled, (writer, node_writer), delivers_at_eof=bool(named))
        self.pipes.add(pipe)
        try:
            if {(dialler, dialled), (dialled, dialler)} & self.refused:  # since the check above
                pipe.reset()
            await self._pass_both_ways(pipe, reader, node_reader)
            await asyncio.gather(
                self._close_when_noticed((dialler, dialled), node_reader, node_writer),
                self._close_when_noticed((dialled, dialler), reader, writer),
            )
        finally:
            self.pipes.discard(pipe)
            pipe.abort()

    async def _pass_both_ways(
        self, pipe: Pipe, reader: asyncio.StreamReader, node_reader: asyncio.StreamReader
    ) -> None:
        """Forward a connection until one end closes it."""
        writer, node_writer = pipe.writers
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(self._pass_on(pipe, (pipe.dialler, pipe.dialled), reader, node_writer))
                both.create_task(self._pass_on(pipe, (pipe.dialled, pipe.dialler), node_reader, writer))
        except* (OSError, asyncio.IncompleteReadError):
            pass

    async def _close_when_noticed(
        self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Close the connection to a link's target. While the link loses data, it loses that news too."""
        while self.shape(link).lose:
            try:
                async with asyncio.timeout(_POLL_S):
                    if not await reader.read(_CHUNK_BYTES):
                        break
            except TimeoutError:
                continue
            except OSError:
                break
        writer.transport.abort()

    def _context_of(self, dialler: str, writer: asyncio.StreamWriter) -> ssl.SSLContext:
        """Return the context for dialling as a node. Raises ValueError unless it showed its certificate."""
        shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        tls = self.tls.get(dialler)
        if tls is None or shown != ssl.PEM_cert_to_DER_cert(Path(tls.cert).read_text()):
            raise ValueError(f"the connection's certificate is not that of {dialler!r}")
        return ssl_context(tls, ssl.PROTOCOL_TLS_CLIENT)

    async def _pass_on(
        self, pipe: Pipe, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Forward one direction of a connection with its faults. Raises at EOF, to close both directions."""
        chunks: asyncio.Queue[_Chunk] = asyncio.Queue(_CHUNKS_MAX)
        if pipe.delivers_at_eof:
            writer.transport.set_write_buffer_limits(0)  # drain() then waits for the last byte
        async with asyncio.TaskGroup() as both:
            both.create_task(self._take(pipe, link, reader, chunks))
            both.create_task(self._give(pipe, link, chunks, writer))

    async def _take(
        self, pipe: Pipe, link: Link, reader: asyncio.StreamReader, chunks: asyncio.Queue[_Chunk]
    ) -> None:
        loop = asyncio.get_running_loop()
        due_s, heal_count = 0.0, self._heal_count
        while received := await reader.read(_CHUNK_BYTES):
            chunk = await self.intercept(pipe, link, received)
            if heal_count != self._heal_count:
                due_s, heal_count = 0.0, self._heal_count
            shape = self.shape(link)
            if shape.lose:  # on arrival, too: a delayed chunk must not outlast the fault
                pipe.has_lost_data = True
                continue
            late_s = shape.delay_s + self.dice.uniform(0, shape.jitter_s)
            if self.dice.random() < shape.stall:
                late_s += _RETRANSMISSION_S
            due_s = max(due_s, loop.time() + late_s)
            for piece in _pieces(chunk, shape.rate):
                due_s += len(piece) / shape.rate if shape.rate else 0.0
                await chunks.put((due_s, heal_count, piece))
        if pipe.delivers_at_eof:
            await chunks.join()
        raise ConnectionResetError("the node closed the proxied connection")

    async def _give(
        self, pipe: Pipe, link: Link, chunks: asyncio.Queue[_Chunk], writer: asyncio.StreamWriter
    ) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due_s, heal_count, chunk = await chunks.get()
            if due_s > loop.time():
                await self._delay(due_s, heal_count)
            await self._released(link)
            if self.shape(link).lose:
                pipe.has_lost_data = True
            else:
                writer.write(chunk)
                await writer.drain()
            chunks.task_done()

    async def _delay(self, due_s: float, heal_count: int) -> None:
        """Wait until a chunk is due, or until the faults that delay it are cleared."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(due_s), self.changed:
                await self.changed.wait_for(lambda: self._heal_count != heal_count)

    async def _released(self, link: Link) -> None:
        async with self.changed:
            await self.changed.wait_for(lambda: not self.shape(link).hold)

    async def obey(self, command: Mapping[str, Any]) -> int:
        """Set or clear the network faults that `command` describes; return how many connections were cut."""
        if command.get("heal"):
            self._heal_count += 1
            self.shapes.clear()
            self.refused.clear()
            for pipe in (each for each in self.pipes if each.has_lost_data):
                pipe.reset()
        links = [tuple(link) for link in command.get("links", [])]
        for link in links:
            for name, value in command.get("shape", {}).items():
                setattr(self.shape(link), name, value)
        if "refuse" in command:
            change = self.refused.update if command["refuse"] else self.refused.difference_update
            change(links)
        broken = (
            [pipe for pipe in self.pipes if (pipe.dialler, pipe.dialled) in links]
            if command.get("cut")
            else []
        )
        for pipe in broken:
            pipe.reset()
        async with self.changed:
            self.changed.notify_all()
        return len(broken)


def _pieces(chunk: bytes, rate: float) -> list[bytes]:
    """Split a chunk, so that a slow link delivers a steady trickle instead of rare bursts."""
    if not rate or len(chunk) <= rate * _POLL_S:
        return [chunk]
    size = max(_PACKET_BYTES, int(rate * _POLL_S))
    return [chunk[first : first + size] for first in range(0, len(chunk), size)]


def _reset(writer: asyncio.StreamWriter) -> None:
    if not writer.transport.is_closing():
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
    writer.transport.abort()


def ssl_context(tls: Tls, protocol: int) -> ssl.SSLContext:
    """Return a context for one side of mutual TLS."""
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(tls.ca)
    context.load_cert_chain(tls.cert, tls.key)
    return context


async def _hello(reader: asyncio.StreamReader) -> tuple[bytes, str]:
    """Read a peer connection's handshake frame, and return its bytes and the sending node's id."""
    prefix = await reader.readexactly(_PREFIX.size)
    size, attached, _ = _PREFIX.unpack(prefix)
    if size > _HELLO_BYTES_MAX or attached:
        raise ValueError(f"first frame is not a peer handshake: {size} header and {attached} payload bytes")
    header = await reader.readexactly(size)
    return prefix + header, PeerMessage.FromString(header).hello.node_id
