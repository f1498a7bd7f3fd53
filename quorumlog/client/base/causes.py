"""Short descriptions of connection failures, shared by all transports.

They never decide whether a write counts as applied, or which node is tried next: an established connection
can fail with the same words as an attempt to connect.
"""

from __future__ import annotations

CLOSED_BY_PEER = "connection closed by peer"
TLS_FAILED = "TLS handshake failed"
NOT_GRPC = "not a gRPC server"
NO_PONG = "keepalive timeout"
SLOW_CONNECT = "connection timed out"
NO_ADDRESS = "the name does not resolve"
NO_FAST_WIRE = "the fast wire is unreachable, and gRPC cannot run in this process"
TIMED_OUT = "request timed out"

# gRPC distinguishes causes only in its message text. These phrases have been stable for years.
_CAUSES = (
    ("DNS resolution failed", NO_ADDRESS),
    ("errors resolving", NO_ADDRESS),
    ("Connection refused", "connection refused"),
    ("No route to host", "no route to host"),
    ("Network is unreachable", "network is unreachable"),
    ("Connection reset", "connection reset"),
    ("Broken pipe", "connection lost"),
    ("Socket closed", CLOSED_BY_PEER),
    ("recvmsg:", "connection lost"),
    ("WRONG_VERSION_NUMBER", f"{TLS_FAILED}: the server uses plaintext"),
    ("CERTIFICATE_VERIFY_FAILED", f"{TLS_FAILED}: the server's certificate is not signed by the given CA"),
    ("Handshake read failed", "connection closed during the handshake"),  # a node that starts or stops, too
    ("Handshake timed out", SLOW_CONNECT),
    ("handshaker shutdown", SLOW_CONNECT),
    ("handshake", TLS_FAILED),
    ("Trying to connect an http1.x server", f"{NOT_GRPC} (it speaks HTTP/1)"),
    ("Failed parsing HTTP/2", NOT_GRPC),
    ("before receiving SETTINGS", "no response to the handshake"),
    ("Method not found", "unknown method: not a quorumlog node, or an incompatible version"),
    ("Connect Failed", "cannot connect"),
    ("Timeout occurred", SLOW_CONNECT),
    ("Deadline Exceeded", TIMED_OUT),
    ("ping timeout", NO_PONG),
)


def cause_of(details: str) -> str:
    """Map gRPC's error text to a short cause. Unknown text is returned unchanged."""
    return next((cause for phrase, cause in _CAUSES if phrase in details), details)  # by text: for messages
