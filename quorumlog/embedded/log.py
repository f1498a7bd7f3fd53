"""EmbeddedLog and AsyncEmbeddedLog: clients of an in-process node on a local directory."""

from __future__ import annotations

import asyncio
import os
import tempfile
import weakref
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Self

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base import forking
from quorumlog.client.base.arguments import shown
from quorumlog.client.base.callback_lock import serializer_scope
from quorumlog.client.base.errors import DirectoryRefused, LogFailed, QuorumlogError, WrongType
from quorumlog.client.base.log_relay import log_relay
from quorumlog.client.base.loop_thread import LoopThread, refuse_gevent
from quorumlog.client.base.surface import shorten
from quorumlog.client.connection.connection import Connection, ConnectionOptions
from quorumlog.client.reads.paging import OffsetRead
from quorumlog.client.sync import Client
from quorumlog.embedded import node
from quorumlog.embedded.direct_reads import DirectReads
from quorumlog.embedded.idle_lock import IdleLock
from quorumlog.embedded.link import LocalLink
from quorumlog.node.base.yield_budget import SLICE_US, TurnAllowance, yield_now
from quorumlog.node.node import Node
from quorumlog.proto.tasks import spawn
from quorumlog.storage.disk.files import leave_locks_to_parent

# There is no other node to fail over to, so a slow call waits for the disk.
_ATTEMPT_TIMEOUT_MS = 30_000
_READ_US: Final = 100  # about the time of a read from the caches

BACKUP: Final = "backup:"  # prefix of a path that names a backup target


class AsyncEmbeddedLog(AsyncClient):
    """An in-process log with the API of AsyncClient. Create it with open_async().

    Use it from one event loop. The log runs on that loop, so a call that blocks the loop also blocks the log.
    After a disk failure, every call raises LogFailed until you close and reopen the log.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        node_id: str | None = None,
        cluster: str | None = None,
        settings: Mapping[str, object] | None = None,
        append_timeout_ms: int = 120_000,
    ) -> None:
        self.path = _directory(path)
        self._backup = str(path).removeprefix(BACKUP) if str(path).startswith(BACKUP) else ""
        self._fork: tempfile.TemporaryDirectory[str] | None = None  # a copy of the backup
        self._identity = node_id, cluster
        if not isinstance(settings, Mapping | None) or not all(
            isinstance(key, str) for key in settings or ()
        ):
            raise WrongType(f"settings: expected a mapping of names to values, got {shown(settings)}")
        self._settings = dict(settings or {})
        self._node: Node | None = None
        self._stopping: asyncio.Task[None] | None = None
        self._connecting = asyncio.Lock()
        self._link = LocalLink(self)
        # AsyncClient's default connection would dial addresses.
        options = ConnectionOptions(
            str(node.ADDRESS),
            client_id="embedded",
            attempt_timeout_ms=_ATTEMPT_TIMEOUT_MS,
            append_timeout_ms=append_timeout_ms,
        )
        self._connection = Connection(options, self._link)
        self._direct_reads = DirectReads(self._connection, self._link)
        self._read_allowance = TurnAllowance(SLICE_US)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}: {'closed' if self._node is None else 'open'}>"

    async def __aenter__(self) -> Self:
        await self.connect()
        return self

    async def connect(self) -> None:
        """Open the directory, creating it if necessary. Raises the same errors as quorumlog.open()."""
        async with self._connecting:
            if self._node is not None:
                return
            if self._backup:
                await self._restore()
            self._node, self._link.listener = await node.start(self.path, *self._identity, self._settings)
            self._link.listener.is_read_only = bool(self._backup)
            self._abandoned = weakref.finalize(self, _stop_abandoned, self._node, asyncio.get_running_loop())
            self._abandoned.atexit = False
            try:
                await super().connect()
            except BaseException:
                await self._stop()
                raise

    async def _finish_read(self, read: OffsetRead) -> None:
        self._connection.check_usable()
        while not self._read_allowance.take(_READ_US):  # the node runs on this loop, and must get its turns
            await yield_now()
        self._direct_reads.advance_on_loop(read)
        if not read.is_done:
            await super()._finish_read(read)

    async def _restore(self) -> None:
        """Restore the backup to a copy that is deleted when this log closes. Raises DirectoryRefused."""
        from quorumlog.backup.index import BackupError
        from quorumlog.backup.restorer import fork

        try:
            self._fork, self.path, cluster = await asyncio.to_thread(fork, self._backup)
        except (BackupError, OSError) as error:
            raise DirectoryRefused(f"{BACKUP}{self._backup}: {error}") from error
        self._identity = None, cluster

    async def _end(self, error: BaseException | None, *, is_block: bool = True) -> None:
        try:
            await super()._end(error, is_block=is_block)
        finally:
            async with self._connecting:  # a cancelled open must release the directory first
                await self._stop()

    async def _stop(self) -> None:
        """Stop the node and wait for it. Idempotent; shutdown continues if the caller is cancelled."""
        if self._node is None:
            return
        if self._stopping is None or self._stopping.cancelled():  # it was cancelled before it began
            self._stopping = spawn(self._stop_node(self._node))
        await asyncio.shield(self._stopping)

    async def _stop_node(self, running: Node) -> None:
        assert self._link.listener is not None, "the log was never opened"
        self._abandoned.detach()
        failure = self._link.listener.failure
        was_told = failure.done()
        try:
            await running.stop()
        finally:
            self._node = self._stopping = self._link.listener = None  # this closes the node's files
            if self._fork is not None:
                self._fork.cleanup()
        if failure.done() and not was_told:
            # The final sync failed. Under a weak sync policy, acknowledged records depend on it.
            raise LogFailed(f"the log failed while closing: {failure.result()[1]}")


class EmbeddedLog(Client):
    """An in-process log with the API of Client. Create it with open(), and use it from any thread.

    It runs on the event loop thread that all synchronous clients of the process share.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        node_id: str | None = None,
        cluster: str | None = None,
        settings: Mapping[str, object] | None = None,
        append_timeout_ms: int = 120_000,
    ) -> None:
        """The constructor opens the directory, and raises the same errors as open()."""
        self._prepare(path, node_id, cluster, settings, append_timeout_ms)
        self.connect()

    @classmethod
    def _opened(
        cls,
        path: str | os.PathLike[str],
        node_id: str | None,
        cluster: str | None,
        settings: Mapping[str, object] | None,
        append_timeout_ms: int,
    ) -> Self:
        """Create and open a log. Unlike the constructor, this cannot leak an open log on Ctrl-C."""
        log = cls.__new__(cls)
        log._prepare(path, node_id, cluster, settings, append_timeout_ms)
        log.connect()
        return log

    def _prepare(
        self,
        path: str | os.PathLike[str],
        node_id: str | None,
        cluster: str | None,
        settings: Mapping[str, object] | None,
        append_timeout_ms: int,
    ) -> None:
        refuse_gevent("an embedded log")
        self._thread = LoopThread.shared()
        self._client, self._idle_lock = self._thread.run(
            _made(path, node_id, cluster, settings, append_timeout_ms)
        )
        self._direct_reads = self._client._direct_reads
        self._appender = None
        self._client._serializer_scope = serializer_scope(is_concurrent=False)
        log_relay.install()

    def _finish_read(self, read: OffsetRead) -> None:
        if self._thread.is_ready:
            self._direct_reads.advance_in_thread(read, self._idle_lock)
        if not read.is_done:
            super()._finish_read(read)

    def _connect_limit(self) -> None:
        """Recovery has no deadline."""

    def __enter__(self) -> Self:
        return self

    @property
    def path(self) -> Path:
        """The log's data directory."""
        assert isinstance(self._client, AsyncEmbeddedLog)
        return self._client.path


def open(
    path: str | os.PathLike[str],
    *,
    node_id: str | None = None,
    cluster: str | None = None,
    settings: Mapping[str, object] | None = None,
    append_timeout_ms: int = 120_000,
) -> EmbeddedLog:
    """Open an embedded log in a directory, creating it if necessary. Use a `with` block, or call close().

    It gives the guarantees of a single-node cluster: acknowledged records are on disk.

    `path`: the directory. "backup:TARGET" opens a read-only copy of the newest backup in TARGET, and
    "backup:TARGET@ID" of a specific one. Writes to such a copy raise InvalidRequest.
    `node_id`, `cluster`: the identity under which `quorumlog serve` can serve the directory later. They
    default to those stored in the directory, or else to "n1" and "quorumlog".
    `settings`: node settings by their `quorumlog serve` keys, such as {"log.segment_bytes": "16MiB"}.
    `append_timeout_ms`: the time limit for one append(), as for a Client.
    Raises DirectoryLocked if the directory is already open, DirectoryRefused if it is not a log or belongs to
    a multi-node cluster, UnknownOption for invalid settings, and DataDamaged, NoSpace or LogFailed for disk
    problems.
    """
    try:
        return EmbeddedLog._opened(path, node_id, cluster, settings, append_timeout_ms)
    except QuorumlogError as error:
        shorten(error)
        raise


def open_async(
    path: str | os.PathLike[str],
    *,
    node_id: str | None = None,
    cluster: str | None = None,
    settings: Mapping[str, object] | None = None,
    append_timeout_ms: int = 120_000,
) -> AsyncEmbeddedLog:
    """Like open(), for asyncio. Open the result with `async with`, or await its connect()."""
    return AsyncEmbeddedLog(
        path, node_id=node_id, cluster=cluster, settings=settings, append_timeout_ms=append_timeout_ms
    )


def _stop_abandoned(running: Node, loop: asyncio.AbstractEventLoop) -> None:
    """Stop the node of a log that was dropped without being closed, to unlock its directory."""
    if not loop.is_closed():
        asyncio.run_coroutine_threadsafe(running.stop(), loop)


def _directory(path: object) -> Path:
    """Return the directory's path. Raises WrongType, or DirectoryRefused for an empty or invalid name."""
    if not isinstance(path, str | os.PathLike) or not isinstance(name := os.fspath(path), str):
        raise WrongType(f"path: expected a str or Path, got {shown(path)}")
    if not name or "\0" in name:
        raise DirectoryRefused(f"path: expected the name of a directory, got {name!r}")
    return Path(name)


async def _made(
    path: str | os.PathLike[str],
    node_id: str | None,
    cluster: str | None,
    settings: Mapping[str, object] | None,
    append_timeout_ms: int,
) -> tuple[AsyncEmbeddedLog, IdleLock]:
    """Create an AsyncEmbeddedLog on the event loop that will use it. Also return that loop's lock."""
    log = AsyncEmbeddedLog(
        path, node_id=node_id, cluster=cluster, settings=settings, append_timeout_ms=append_timeout_ms
    )
    return log, IdleLock.of_running_loop()


forking.reset_in_children(leave_locks_to_parent)  # a fork in C skips the storage layer's own hook
