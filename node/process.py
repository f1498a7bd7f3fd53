"""The node's process and the operating system: open files, the allocator, and notifications to systemd."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import logging
import os
import platform
import resource
import socket
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from quorumlog.node.config.node_config import Config

logger = logging.getLogger(__name__)
# Descriptors reserved for log files, peers, the HTTP port and the interpreter, each of which is bounded.
_OTHER_DESCRIPTORS: Final = 1024
# systemd's timeout runs from the last notification, so this interval shortens the stall that a node survives.
_KEEP_ALIVE_S: Final = 1.0
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3  # mallopt(3)
_M_ARENA_MAX: Final = -8
_REUSED_BUFFER_BYTES_MAX: Final = 2 << 20  # a request with a batch of the default size fits
_FREE_HEAP_BYTES_MAX: Final = 8 << 20  # a producer's window of five such batches, and their copies


class ServiceManager:
    """Notifies systemd that the node is ready, alive or stopping, through sd_notify(3). Needs NOTIFY_SOCKET.

    If the unit sets WatchdogSec, systemd restarts a node whose event loop has hung for that long.
    """

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._address = environment.get("NOTIFY_SOCKET", "")
        is_watched = environment.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        self._watchdog_s = int(environment.get("WATCHDOG_USEC", "0")) / 1e6 if is_watched else 0.0

    def notify(self, *states: str) -> None:
        """Send states such as READY=1 to systemd, if it supervises this process."""
        if not self._address:
            return
        # A leading @ denotes a socket in the abstract namespace.
        address = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifying:
                notifying.sendto("\n".join(states).encode(), address)
        except OSError as error:
            logger.warning("failed to notify systemd of %s: %s", states[0], error)

    async def keep_alive(self) -> None:
        """Send watchdog notifications for as long as the event loop runs."""
        while self._address and self._watchdog_s:
            self.notify("WATCHDOG=1")
            await asyncio.sleep(min(_KEEP_ALIVE_S, self._watchdog_s / 2))


def reuse_large_buffers() -> None:
    """Make glibc keep freed batch buffers for the next batches, instead of returning them to the kernel.

    By default it returns all but about two of them, so most bytes of a bulk write cause a page fault.
    """
    if platform.libc_ver()[0] == "glibc":
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(_M_MMAP_THRESHOLD, _REUSED_BUFFER_BYTES_MAX)
        mallopt(_M_TRIM_THRESHOLD, _FREE_HEAP_BYTES_MAX)


def use_one_heap() -> None:
    """Make glibc serve all threads from one arena. Call it before they start.

    By default each of gRPC's threads gets an arena, which keeps the most memory that it has ever needed.
    """
    if platform.libc_ver()[0] == "glibc":
        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def fit_descriptor_limit(config: Config) -> Config:
    """Raise the limit on open files, and return a configuration whose connection limits fit within it."""
    ports = 1 + (config.wire is not None) + (config.login is not None)  # each has `limits.connections`
    wanted = ports * config.limits.connections + _OTHER_DESCRIPTORS
    limit = _raise_limit(wanted)
    if limit == resource.RLIM_INFINITY:
        return config
    connections = max(1, (limit - min(_OTHER_DESCRIPTORS, limit // 2)) // ports)
    if connections >= config.limits.connections:
        return config
    logger.warning(
        "the limit on open files is %d, so each client port accepts %d connections instead of "
        "limits.connections (%d): raise the limit to %d",
        limit, connections, config.limits.connections, wanted,
    )  # fmt: skip
    return replace(config, limits=replace(config.limits, connections=connections))


def _raise_limit(wanted: int) -> int:
    """Raise the soft limit on open files to the hard limit, or else (macOS) to `wanted`. Return it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != resource.RLIM_INFINITY:
        for limit in (hard, max(soft, wanted)):
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                return limit
    return soft
