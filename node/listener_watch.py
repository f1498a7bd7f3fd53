"""Ends the process when one of its listeners has ended.

A node without its client port can still lead, and then nobody can write. Its probes cannot tell, because they
use another port. After an exit, the other nodes elect a leader, and the service manager restarts this one.

The watch looks at the sockets themselves, because grpcio closes its socket when its accept loop fails, and
gives no sign at all when the kernel has shut the socket down. A socket that still listens passes the check,
even if nothing accepts its connections.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import stat
from collections.abc import Iterable
from typing import Final, NamedTuple

from quorumlog.node.config.parse import Address
from quorumlog.node.observe.host import open_descriptors
from quorumlog.raft.base.errors import EXIT_LISTENER_ENDED
from quorumlog.raft.fail_stop import exit_at_once

logger = logging.getLogger(__name__)

_LOOK_S: Final = 0.5  # about one election timeout


class ListeningSocket(NamedTuple):
    """A TCP socket of this process that accepts connections."""

    descriptor: int
    address: Address


def listening_sockets() -> set[ListeningSocket]:
    """Return all of them."""
    return {found for descriptor in open_descriptors() if (found := _listening_at(descriptor))}


async def watch_listeners(sockets: Iterable[ListeningSocket]) -> None:
    """Exit the process as soon as one of these sockets is closed or no longer listens."""
    while True:
        await asyncio.sleep(_LOOK_S)
        for each in sockets:
            if _listening_at(each.descriptor) != each:
                logger.critical("a listener has ended, exiting: %s accepts no connections", each.address)
                exit_at_once(EXIT_LISTENER_ENDED, "a listener has ended")


def _listening_at(descriptor: int) -> ListeningSocket | None:
    """Inspect a descriptor without duplicating it, which would fail when none is left."""
    with contextlib.suppress(OSError):  # it is closed
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            return None
        borrowed = socket.socket(fileno=descriptor)
        try:
            is_tcp = borrowed.family in (socket.AF_INET, socket.AF_INET6)
            if is_tcp and borrowed.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                host, port = borrowed.getsockname()[:2]
                return ListeningSocket(descriptor, Address(host.removeprefix("::ffff:"), port))
        finally:
            borrowed.detach()
    return None
