"""This node's connection to the object store of tiered storage, and the store's health."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, TypeVar

from quorumlog.node.base import threads
from quorumlog.node.machine.archive.tiering import Tiering
from quorumlog.proto.tasks import spawn
from quorumlog.storage.errors import Corrupt, ObjectLost, StoreUnavailable
from quorumlog.storage.format.remote_file import RemoteFile
from quorumlog.storage.tiering.bucket import Bucket
from quorumlog.storage.tiering.download import download

REQUESTS_MAX: Final = 8  # downloads in flight
STALL_S: Final = 5.0  # without a byte from the store; then readers get an error instead of waiting
PROBLEM_S: Final = 60.0  # how long a failed download is reported, unless another succeeds
DAMAGED_MAX: Final = 16  # objects with an alarm of their own; the others take their place later

_T = TypeVar("_T")


class Damage(NamedTuple):
    """A piece of an object that was missing or corrupt."""

    remote: RemoteFile
    piece: int
    url: str
    problem: str


class ObjectStore:
    """Downloads pieces of remote files, a few at a time, and records failures. Used on the event loop."""

    def __init__(self, tiering: Tiering) -> None:
        self.mismatch = ""  # why this node's bucket is not the cluster's; bucket_check.py sets it
        self.damaged: dict[int, Damage] = {}  # by stub
        self.downloaded_bytes = 0
        self.pending = 0  # downloads, running or queued
        self._tiering = tiering
        self._bucket: Bucket | None = None
        self._turns = asyncio.Semaphore(REQUESTS_MAX)
        self._progress_s = 0.0  # also written by the downloading threads
        self._failure, self._failed_s = "", 0.0

    @property
    def bucket(self) -> Bucket:
        """The client of the cluster's bucket. Raises StoreUnavailable if there is none."""
        if not self._tiering.bucket:
            raise StoreUnavailable("tiering.bucket is not set")
        if self._bucket is None or self._bucket.url != self._tiering.bucket:
            self._bucket = Bucket(self._tiering.bucket)
        return self._bucket

    @property
    def patience_s(self) -> float:
        """For how much longer a reader may wait, unless data arrives meanwhile."""
        return self._progress_s + STALL_S - time.monotonic() if self.pending else STALL_S

    @property
    def stall(self) -> str:
        """The error for readers while the store does not respond, or else an empty string."""
        return "" if self.patience_s > 0 else f"{self._tiering.bucket}: no response for {STALL_S:g} s"

    @property
    def problem(self) -> str:
        """Why downloads fail, or an empty string."""
        return self.stall or (self._failure if time.monotonic() < self._failed_s + PROBLEM_S else "")

    def fetch(
        self, remote: RemoteFile, piece: int, consume: Callable[[Iterator[bytes]], _T]
    ) -> asyncio.Task[_T | Corrupt | StoreUnavailable]:
        """Start a download, whose chunks `consume` gets in a thread. The task returns its result or error."""
        bucket = self.bucket
        if not self.pending:
            self._progress_s = time.monotonic()
        self.pending += 1
        task = spawn(self._fetch(bucket, remote, piece, consume))
        task.add_done_callback(self._ended)
        return task

    async def check(self, remote: RemoteFile, piece: int) -> Corrupt | StoreUnavailable | None:
        """Download and verify a piece without keeping it. Return the error, if any."""
        outcome = await self.fetch(remote, piece, lambda chunks: sum(map(len, chunks)))
        return None if isinstance(outcome, int) else outcome

    def _ended(self, _task: object) -> None:
        self.pending -= 1

    async def _fetch(
        self, bucket: Bucket, remote: RemoteFile, piece: int, consume: Callable[[Iterator[bytes]], _T]
    ) -> _T | Corrupt | StoreUnavailable:
        def chunks() -> Iterator[bytes]:
            for chunk in download(bucket, remote, piece):
                self._progress_s = time.monotonic()
                yield chunk

        stub, url = remote.name.stub, bucket.where(str(remote.name))
        try:
            async with self._turns:
                result = await threads.in_own_thread(lambda: consume(chunks()))
        except Corrupt as error:
            if self.mismatch:  # another node may have the object
                return StoreUnavailable(self.mismatch)
            if len(self.damaged) < DAMAGED_MAX:
                self.damaged.setdefault(stub, Damage(remote, piece, url, error.reason))
            return ObjectLost(url, error.position, error.reason, stub)  # no frames, so no files
        except (StoreUnavailable, OSError) as error:
            self._failure = f"{url}: cannot cache it: {error}" if isinstance(error, OSError) else str(error)
            self._failed_s = time.monotonic()
            return StoreUnavailable(self._failure)
        first, end = remote.span(piece)
        self.downloaded_bytes += end - first
        self._failure = ""
        if stub in self.damaged and self.damaged[stub].piece == piece:
            del self.damaged[stub]
        return result
