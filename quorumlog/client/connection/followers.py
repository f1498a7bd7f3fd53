"""Keeps the reads of `from_node="follower"` off the leader.

A stream does not report its node's role, so the client checks who leads while such reads are running. A check
is normally one status request to a follower, for all consumers and partitions of the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from quorumlog.client.base import errors
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.discovery import LOOK_S, Discovery
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream
from quorumlog.client.connection.targets import Targets
from quorumlog.proto import service_pb2
from quorumlog.proto.tasks import Background

# Checks are one to two such intervals apart, so that clients do not all move at once. 600 clients send the
# followers 80 requests per second.
CHECK_S = 5.0


class Followers:
    """Sends reads to followers first, and ends streams on the leader once a follower can serve them."""

    def __init__(self, book: AddressBook, discovery: Discovery, tasks: Background) -> None:
        self._book = book
        self._discovery = discovery
        self._tasks = tasks
        self._leader_id = ""
        self._streams: dict[ResponseStream, str] = {}  # with the address of each
        self._watch: asyncio.Task[None] | None = None

    def targets(self, spread: int) -> Targets:
        """Return the nodes for one read, and schedule a check."""
        self._start_watching()
        return self._followers_first(spread)

    @contextmanager
    def watching(self, stream: ResponseStream, target: Target) -> Iterator[None]:
        """End the block that reads `stream`, without an error, when it should resume on a follower."""
        self._streams[stream] = target.address
        self._start_watching()
        try:
            yield
        except errors.Unavailable:
            if stream in self._streams:  # else it was cancelled here, and its node has not failed
                raise
        finally:
            self._streams.pop(stream, None)

    async def find(self, timeout_s: float) -> service_pb2.StatusResponse | None:
        """Learn who leads. Return the status of an up-to-date follower, or None if none responds."""

        def is_follower(status: service_pb2.StatusResponse) -> bool:
            self._leader_id = status.leader_id
            return all(each.node_id != status.leader_id for each in status.nodes)

        targets = self._followers_first(int(self._book.random() * 1000))
        return (await self._discovery.find(timeout_s, targets, is_follower)).status

    def _followers_first(self, spread: int) -> Targets:
        return Targets(self._book, partial(self._book.for_reads, start=spread, prefers=self._is_follower))

    def _is_follower(self, address: str) -> bool:
        return self._book.node_at(address) not in ("", self._leader_id)

    def _start_watching(self) -> None:
        if self._watch is None or self._watch.done():
            self._watch = self._tasks.start(self._check_while_reading())

    async def _check_while_reading(self) -> None:
        while True:
            await asyncio.sleep(CHECK_S * (1 + self._book.random()))
            if await self.find(LOOK_S) is not None:
                self._leave_leader()
            if not self._streams:
                return

    def _leave_leader(self) -> None:
        for stream, address in list(self._streams.items()):
            if not self._is_follower(address):
                del self._streams[stream]
                stream.cancel()
