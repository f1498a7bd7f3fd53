"""Keeps the reads of `from_node="follower"` off the leader.

A stream does not report its node's role, so the client checks who leads while such reads are running. A check
is normally one status request to a follower, for all consumers and partitions of the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from quorumlog.client.base import errors
from quorumlog.client.connection.endpoints import Endpoints, Target
from quorumlog.client.connection.link import ResponseStream
from quorumlog.client.connection.reaching import FetchStatus
from quorumlog.client.connection.stale_reads import is_current
from quorumlog.client.connection.targets import Targets
from quorumlog.proto import service_pb2
from quorumlog.proto.tasks import spawn

# Checks are one to two such intervals apart, so that clients do not all move at once. 600 clients send the
# followers 80 requests per second.
CHECK_S = 5.0
_RESPONSE_S: Final = 2.0  # covers a first call, which takes four round trips with TLS


class Followers:
    """Sends reads to followers first, and ends streams on the leader once a follower can serve them."""

    def __init__(self, endpoints: Endpoints, fetch_status: FetchStatus) -> None:
        self._endpoints = endpoints
        self._fetch_status = fetch_status
        self._leader_id = ""
        self._streams: dict[ResponseStream, str] = {}  # with the address of each
        self._watch: asyncio.Task[None] | None = None

    def targets(self, spread: int) -> Targets:
        """Return the nodes for one read, and schedule a check."""
        self._start_watching()
        return Targets(self._endpoints, spread=spread, prefers=self._is_follower)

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

        async def follower_status(target: Target) -> service_pb2.StatusResponse:
            status = await self._fetch_status(target.address, timeout_s)
            if is_current(status):
                self._leader_id = status.leader_id
                if self._is_follower(target.address):
                    return status
            raise errors.Unavailable("the node is not an up-to-date follower")

        spread = int(self._endpoints.random() * 1000)
        targets = Targets(self._endpoints, spread=spread, prefers=self._is_follower)
        try:
            return await targets.first_answer(follower_status)
        except errors.QuorumlogError:
            return None

    async def close(self) -> None:
        """Stop checking."""
        if self._watch is not None:
            self._watch.cancel()
            await asyncio.gather(self._watch, return_exceptions=True)

    def _is_follower(self, address: str) -> bool:
        return self._endpoints.node_at(address) not in ("", self._leader_id)

    def _start_watching(self) -> None:
        if self._watch is None or self._watch.done():
            self._watch = spawn(self._check_while_reading())

    async def _check_while_reading(self) -> None:
        while True:
            await asyncio.sleep(CHECK_S * (1 + self._endpoints.random()))
            if await self.find(_RESPONSE_S) is not None:
                self._leave_leader()
            if not self._streams:
                return

    def _leave_leader(self) -> None:
        for stream, address in list(self._streams.items()):
            if not self._is_follower(address):
                del self._streams[stream]
                stream.cancel()
