"""The client's gRPC channels. Each node gets one for control requests, and others for record data."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any, Final, TypeAlias

import grpc.aio

from quorumlog.client.base import forking
from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.base.loop_thread import refuse_gevent
from quorumlog.client.base.threads import patched_by_gevent
from quorumlog.client.connection.tls import Stamp, Tls
from quorumlog.client.grpc.credentials import credentials
from quorumlog.client.grpc.methods import Methods
from quorumlog.proto.protocol import MESSAGE_BYTES_MAX, STREAMS_PER_CONNECTION
from quorumlog.proto.tasks import spawn

_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    # gRPC's default backoff of 1 s to 2 min between connection attempts would dominate a failover.
    ("grpc.initial_reconnect_backoff_ms", 100),
    # Despite its name, this is the timeout of one attempt. With TLS that takes three or four round trips.
    ("grpc.min_reconnect_backoff_ms", 2000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Resolve the name for each attempt: gRPC's default of 30 s is too slow for a node that moves.
    ("grpc.dns_min_time_between_resolutions_ms", 100),
    # Each client of a process has its own connections, and with them its own flow-control windows.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Nodes are reached directly: a proxy variable in the environment is meant for other traffic.
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),  # the client retries: it knows which requests may be repeated
)
# Keepalive pings detect a network partition within 3 s. Nodes permit two pings per second.
_CALL_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.keepalive_time_ms", 1_000),
    ("grpc.keepalive_timeout_ms", 2_000),
    ("grpc.http2.ping_timeout_ms", 2_000),  # newer gRPC versions use this one: a minute by default
    ("grpc.keepalive_permit_without_calls", 1),  # silence_watch.py relies on this connection
)
# On these connections pings queue behind records. They only need to detect the loss of the connection itself.
_STREAM_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.keepalive_time_ms", 3_000),
    ("grpc.keepalive_timeout_ms", 30_000),
    ("grpc.http2.ping_timeout_ms", 30_000),
)

# Replaces gRPC's function for opening a channel, for an embedded log.
OpenChannel: TypeAlias = Callable[[str], Any]

# After its certificate was replaced, a channel stays open for calls that are about to begin, and then for its
# streams.
_GRACE_S = 10.0
_RETIRING_S = 3600.0
# The minimum interval between two checks of the TLS files.
_RECHECK_S = 1.0

FOR_CALLS: Final = 0  # the connection without streams: calls never wait behind them


def can_use_grpc() -> bool:
    """Return whether grpcio can run in this process."""
    return not (forking.is_grpc_inherited() or patched_by_gevent())


def use_grpc() -> None:
    """Record that this process uses grpcio. Raises ForkedClient or WrongEventLoop if it cannot."""
    refuse_gevent("gRPC", "use the fast wire (`wire.listen` on the nodes)")
    forking.use_grpc()


class StreamSlots:
    """Spreads streams over several gRPC connections to a node, at most STREAMS_PER_CONNECTION on each."""

    def __init__(self) -> None:
        self._streams: Counter[tuple[str, int]] = Counter()

    def next_free(self, address: str) -> int:
        """Return the number of the first connection that has capacity."""
        return next(
            each for each in count(FOR_CALLS + 1) if self._streams[address, each] < STREAMS_PER_CONNECTION
        )

    def take(self, address: str) -> int:
        """Reserve a stream on a connection that has capacity, and return the connection's number."""
        number = self.next_free(address)
        self._streams[address, number] += 1
        return number

    def release(self, address: str, number: int) -> None:
        """Release the slot of a stream that has ended."""
        self._streams[address, number] -= 1
        assert self._streams[address, number] >= 0, (address, number)
        if not self._streams[address, number]:
            del self._streams[address, number]


class Channels:
    """Opens a channel when an address is first used, and keeps it. Use from one event loop only."""

    def __init__(
        self, user_agent: str, tls: Tls | None = None, open_channel: OpenChannel | None = None
    ) -> None:
        """Load the TLS credentials, if any. Raises UnknownOption if their files cannot be read."""
        self._open_channel = open_channel
        self._options = [*_OPTIONS, ("grpc.primary_user_agent", user_agent)]
        self._tls = tls
        self._looked_s = time.monotonic()
        self.stamp: Stamp | None = None  # of the files that `_credentials` were made of
        self._credentials: grpc.ChannelCredentials | None = None
        if tls is not None:
            tls.check(time.time())
            self.stamp, self._credentials = tls.stamp(), credentials(tls)
        self._channels: dict[tuple[str, int], tuple[Any, Methods]] = {}
        self._retiring: dict[asyncio.Task[None], grpc.aio.Channel] = {}

    def methods(self, address: str, number: int = FOR_CALLS) -> Methods:
        """Return the gRPC stubs of channel `number` to an address, opening it if needed."""
        self._renew()
        if (address, number) not in self._channels:
            channel = self._opened(address, number)
            self._channels[address, number] = channel, Methods(channel)
        return self._channels[address, number][1]

    def is_connected(self, address: str, number: int = FOR_CALLS) -> bool:
        """Return whether gRPC reports a live connection to the node at `address`."""
        if self._open_channel is not None:
            return True
        channel, _ = self._channels.get((address, number), (None, None))
        return channel is not None and channel.get_state() is grpc.ChannelConnectivity.READY

    def retire_streams(self, address: str) -> None:
        """Make new streams to `address` use new gRPC channels, because the current ones may be dead."""
        for key in [key for key in self._channels if key[0] == address and key[1] != FOR_CALLS]:
            self._retire(self._channels.pop(key)[0])

    def recheck_tls(self) -> None:
        """Make the next call check for replaced TLS files, because a node rejected the current ones."""
        self._looked_s = float("-inf")

    def renew(self, used: Stamp | None) -> bool:
        """Reload the TLS files now, and return whether they differ from those that a call has used."""
        self.recheck_tls()
        self._renew()
        return self.stamp != used

    async def close(self) -> None:
        """Close all channels; calls on them end as cancelled."""
        channels = [channel for channel, _ in self._channels.values()]
        for task, channel in list(self._retiring.items()):
            task.cancel()
            channels.append(channel)
        if channels and self._open_channel is None:
            # gRPC delivers events in order. Waiting for an event of our own lets those of cancelled calls
            # arrive first; on a closed loop they would make the program's next loop print errors. One round
            # is not always enough: a cancelled stream ends in several steps, in gRPC's threads.
            with suppress(grpc.aio.UsageError):  # another call of close() was faster
                for _ in range(5):
                    await channels[0].wait_for_state_change(grpc.ChannelConnectivity.SHUTDOWN)
        for channel in channels:
            await channel.close()
        self._channels = {}

    def _opened(self, address: str, number: int) -> Any:
        if self._open_channel is not None:
            return self._open_channel(address)
        use_grpc()
        options = [*self._options, *(_CALL_OPTIONS if number == FOR_CALLS else _STREAM_OPTIONS)]
        if self._credentials is None:
            return grpc.aio.insecure_channel(address, options=options)
        return grpc.aio.secure_channel(address, self._credentials, options=options)

    def _renew(self) -> None:
        """Open new channels for new calls if the TLS files were replaced; old channels finish their calls."""
        now_s = time.monotonic()
        if self._tls is None or now_s - self._looked_s < _RECHECK_S:
            return
        self._looked_s = now_s
        try:
            stamp = self._tls.stamp()
            if stamp == self.stamp:
                return
            self._tls.check(time.time())
            self._credentials = credentials(self._tls)
        except UnknownOption:
            return  # the files are being replaced, or the new ones are invalid
        self.stamp = stamp
        for channel, _ in self._channels.values():
            self._retire(channel)
        self._channels = {}

    def _retire(self, channel: grpc.aio.Channel) -> None:
        async def let_go() -> None:
            await asyncio.sleep(_GRACE_S)
            await channel.close(_RETIRING_S)

        task = spawn(let_go())
        self._retiring[task] = channel
        task.add_done_callback(lambda done: self._retiring.pop(done, None))
