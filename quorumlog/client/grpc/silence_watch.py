"""Detects unresponsive nodes, and cancels the streams and large calls to them.

On a connection that carries records, keepalive pings queue behind the data, so they cannot use a short
timeout. The client therefore watches a second connection to each node, which carries no bulk data. If that
goes down and a health check gets no response either, the node counts as unresponsive.

gRPC answers pings even while a node's event loop is blocked, so nodes with idle Consume streams, or with
calls to the leader, also get a periodic health check. While it is late, the node is reported as suspect. If
it times out, only the Consume streams are cancelled, since they are safe to resume.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from quorumlog.client.connection.link import Abandon
from quorumlog.client.grpc.channels import Channels
from quorumlog.proto.tasks import spawn

_LOOK_S: Final = 0.5  # the check interval; a check only reads a channel's state
_IDLE_LOOKS: Final = 3  # without a response, before a node gets a health check


class SilenceWatch:
    """Cancels streams and large calls to an unresponsive node. `ended` holds the cancelled calls."""

    def __init__(self, channels: Channels, is_silent: Callable[[str], Awaitable[bool]]) -> None:
        self.ended: WeakSet[Any] = WeakSet()
        self._channels = channels
        self._is_silent = is_silent
        self._calls: dict[str, set[Any]] = {}  # by address
        self.on_silence: Callable[[str, Abandon], None] = lambda address, abandon: None
        self._reads: WeakSet[Any] = WeakSet()
        self._marked: WeakKeyDictionary[Any, str] = WeakKeyDictionary()  # with the node's client address
        self._idle_looks: Counter[str] = Counter()  # by address, since the last response or probe
        self._heard: set[str] = set()  # since their probes began
        self._probes: dict[str, asyncio.Task[None]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def add(self, address: str, call: Any) -> None:
        """Track a gRPC call until it ends, so that it can be cancelled if its node stops responding."""
        calls = self._calls.setdefault(address, set())
        calls.add(call)
        call.add_done_callback(calls.discard)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_LOOK_S, self._look)

    def mark(self, call: Any, client_address: str, *, is_read: bool) -> None:
        """Mark a call that can continue on another node: a Consume stream, or else one to the leader."""
        self._marked[call] = client_address
        if is_read:
            self._reads.add(call)

    def heard(self, address: str) -> None:
        """Record that a node has just responded, and so is not hung."""
        self._heard.add(address)
        self._idle_looks.pop(address, None)

    async def close(self) -> None:
        """Stop monitoring the nodes, and cancel the running health checks."""
        self._calls.clear()
        probes = list(self._probes.values())
        for probe in probes:
            probe.cancel()
        await asyncio.gather(*probes, return_exceptions=True)

    def _look(self) -> None:
        loop = asyncio.get_running_loop()
        self._calls = {address: calls for address, calls in self._calls.items() if calls}
        self._probes = {address: probe for address, probe in self._probes.items() if not probe.done()}
        self._timer = loop.call_later(_LOOK_S, self._look) if self._calls else None
        for address in self._calls.keys() & self._probes.keys():
            self._suspect(address)
        for address in self._calls.keys() - self._probes.keys():
            if not self._channels.is_connected(address):
                self._probes[address] = spawn(self._probe(address))
                continue
            self._idle_looks[address] += 1
            if self._idle_looks[address] >= _IDLE_LOOKS:
                del self._idle_looks[address]
                if any(call in self._marked for call in self._calls[address]):
                    self._heard.discard(address)
                    self._probes[address] = spawn(self._probe_reads(address))

    def _suspect(self, address: str) -> None:
        marked = next((call for call in self._calls[address] if call in self._marked), None)
        if marked is not None and address not in self._heard:
            self.on_silence(self._marked[marked], partial(self._abandon, address, self._probes[address]))

    def _abandon(self, address: str, probe: asyncio.Task[None], is_deposed: bool) -> None:
        if not probe.done() and address not in self._heard:
            ending = self._marked if is_deposed else self._reads
            self._end([call for call in self._calls.get(address, ()) if call in ending])

    async def _probe_reads(self, address: str) -> None:
        reads = [call for call in self._calls.get(address, ()) if call in self._reads]
        if await self._is_silent(address) and address not in self._heard:
            self._end(reads)

    async def _probe(self, address: str) -> None:
        self._heard.discard(address)
        if await self._is_silent(address) and address not in self._heard:
            self._channels.retire_streams(address)
            self._end(list(self._calls.pop(address, ())))

    def _end(self, calls: list[Any]) -> None:
        for call in calls:
            self.ended.add(call)
            call.cancel()
