"""Opens gRPC channels, with a client's options and credentials."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import grpc.aio

from quorumlog.client.base import forking
from quorumlog.client.base.errors import ConnectionFailed, UnknownOption
from quorumlog.client.base.loop_thread import refuse_gevent
from quorumlog.client.base.threads import patched_by_gevent
from quorumlog.client.connection.link import lost
from quorumlog.client.connection.tls import Stamp, Tls
from quorumlog.client.grpc.cancelled_calls import CancelledCalls
from quorumlog.client.grpc.credentials import credentials, login_metadata
from quorumlog.client.transport.names import resolve
from quorumlog.client.transport.tcp import cause_of
from quorumlog.proto.grpc_names import AUTHORITY, split_address, target_of
from quorumlog.proto.protocol import CLIENT_RELEASE, CLUSTER_ID, CLUSTER_NAME, MESSAGE_BYTES_MAX
from quorumlog.proto.release import RELEASE

_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    # Each client of a process has its own connections, and with them its own flow-control windows.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Nodes are reached directly: a proxy variable in the environment is meant for other traffic.
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),  # the client retries: it knows which requests may be repeated
    # These pings queue behind records. They detect only the loss of a connection whose node is healthy.
    ("grpc.keepalive_time_ms", 3_000),
    ("grpc.keepalive_timeout_ms", 30_000),
    ("grpc.http2.ping_timeout_ms", 30_000),  # newer gRPC versions use this one
)
# gRPC races the addresses of a name itself, by default always in the same order.
_SHUFFLE: Final = (
    "grpc.service_config",
    '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}',
)

# Despite its name, this option is the timeout of one attempt. With TLS that takes three or four round trips.
_ATTEMPT_TIMEOUT: Final = "grpc.min_reconnect_backoff_ms"
_ATTEMPT_MS: Final = 2000
_PATIENT_ATTEMPT_MS: Final = 5000  # as long as a node waits for a handshake

# The minimum interval between two checks of the TLS files.
_RECHECK_S = 1.0


def can_use_grpc() -> bool:
    """Return whether grpcio can run in this process."""
    return not (forking.is_grpc_inherited() or patched_by_gevent())


def use_grpc() -> None:
    """Record that this process uses grpcio. Raises ForkedClient or WrongEventLoop if it cannot."""
    refuse_gevent("gRPC", forking.USE_FAST_WIRE)
    forking.use_grpc()


async def find_target(address: str, timeout_s: float) -> str:
    """Resolve "host:port" to the target of a channel. Raises ConnectionFailed."""
    host, port = split_address(address)
    try:
        async with asyncio.timeout(timeout_s):
            return target_of(await resolve(host), port)
    except OSError as error:
        failure = lost(address, cause_of(error), ConnectionFailed)
        failure.unsent = True
        raise failure from error


class Channels:
    """Opens channels with the current TLS files. `metadata` belongs in every call."""

    def __init__(self, user_agent: str, tls: Tls | None) -> None:
        """Load the TLS credentials, if any. Raises UnknownOption if their files cannot be read."""
        self.metadata: tuple[tuple[str, str | bytes], ...] = ()
        self.stamp: Stamp | None = None  # of the files that `_credentials` were made of
        self.cancelled_calls = CancelledCalls()
        self._options = [*_OPTIONS, ("grpc.primary_user_agent", user_agent)]
        self._tls = tls
        self._has_opened = False
        self._credentials: grpc.ChannelCredentials | None = None
        self._load()
        self.expect_cluster(None, b"")

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        """Name the cluster in all further calls."""
        expected = ((CLIENT_RELEASE, RELEASE), (CLUSTER_NAME, name), (CLUSTER_ID, cluster_id))
        self.metadata = (*login_metadata(self._tls), *((key, value) for key, value in expected if value))

    def open(
        self, address: str, target: str, *, shuffles: bool, is_patient: bool = False
    ) -> grpc.aio.Channel:
        """Return a new channel to the `target` of `address`. Call use_grpc() first."""
        self._has_opened = True
        self._reload()
        attempt_ms = _PATIENT_ATTEMPT_MS if is_patient else _ATTEMPT_MS
        options = [*self._options, (AUTHORITY, address), (_ATTEMPT_TIMEOUT, attempt_ms)]
        if shuffles:
            options.append(_SHUFFLE)
        return _channel(target, self._credentials, options)

    async def flush(self) -> None:
        """Wait for the events of cancelled calls. On a closed loop, they make the next loop print errors."""
        if self._has_opened:
            await self._pass_events()  # a stream that was still opening has its task afterwards
            await self.cancelled_calls.wait()
            await self._pass_events()  # a stream's reads complete together with its status

    async def _pass_events(self) -> None:
        """Wait for the events that gRPC has queued. Those of a channel that never connects come last."""
        async with _channel("localhost", None, self._options) as channel:
            for _ in range(2):
                await channel.wait_for_state_change(grpc.ChannelConnectivity.SHUTDOWN)

    def is_current(self, stamp: Stamp | None) -> bool:
        """Return whether the TLS files of a channel are still in place."""
        if time.monotonic() >= self._loaded_s + _RECHECK_S:
            self._reload()
        return stamp == self.stamp

    def _reload(self) -> None:
        with suppress(UnknownOption):  # the files are being replaced, or the new ones are invalid
            self._load()

    def _load(self) -> None:
        self._loaded_s = time.monotonic()
        if self._tls is not None and (stamp := self._tls.stamp()) != self.stamp:
            self._tls.check(time.time())
            self._credentials = credentials(self._tls)
            self.stamp = stamp


def _channel(
    target: str, tls: grpc.ChannelCredentials | None, options: Sequence[tuple[str, object]]
) -> grpc.aio.Channel:
    """Return a channel that no forked child destroys. Even a closed one would wait for gRPC's threads."""
    if tls is None:
        channel = grpc.aio.insecure_channel(target, options=options)
    else:
        channel = grpc.aio.secure_channel(target, tls, options=options)
    forking.keep_in_children(channel)
    return channel
