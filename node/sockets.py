"""What the listeners with sockets of their own share: the fast wire and Kafka."""

from __future__ import annotations

import socket
from typing import Final

STRANGERS_MAX: Final = 128  # connections of a listener without a certificate that have not signed in yet
# A client whose machine has vanished is noticed after that time without an answer to the kernel's questions.
_SILENT_S: Final = 30


def peer_name(address: object) -> str:
    """Return a peer's address as gRPC writes it, so that quotas and logs know one name."""
    if not isinstance(address, tuple):
        return "unknown"
    host, port = address[:2]
    return f"ipv6:%5B{host}%5D:{port}" if ":" in host else f"ipv4:{host}:{port}"


def notice_silence(sock: socket.socket | None) -> None:
    """Have the kernel end the connection of a machine that has vanished."""
    if sock is None:
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (("TCP_KEEPIDLE", _SILENT_S), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3)):
        if (option := getattr(socket, name, None)) is not None:
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
    if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
        sock.setsockopt(socket.IPPROTO_TCP, option, _SILENT_S * 1000)
