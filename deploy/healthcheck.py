"""The health check of the image: checks if the container's node serves. Exit code 0: yes; 1: no.

It asks the gRPC health service, like `quorumlog health`. Since it runs every few seconds, it imports only
`socket` and encodes its HTTP/2 request by hand (RFC 9113): 25 ms of processor time instead of 250. With TLS
it presents the node's own certificate, which may call the health service.

    python3 -I -S healthcheck.py
"""

from __future__ import annotations

import os
import socket
import sys

TYPE_CHECKING = False  # importing `typing` would take a third of the total time
if TYPE_CHECKING:
    from typing import BinaryIO

TIMEOUT_S = 3.0
ANSWER_BYTES_MAX = 1 << 16
DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, END_HEADERS, ACK = 1, 4, 1
SERVING = b"\x08\x01"  # HealthCheckResponse(status=SERVING)
EMPTY_MESSAGE = bytes(5)  # HealthCheckRequest(service=""), with the prefix of gRPC: not compressed, 0 bytes


def main() -> int:
    """Check the node at `client.listen`."""
    given = {name.removeprefix("QUORUMLOG_") for name, value in os.environ.items() if value}
    has_tls = any(name.startswith("TLS__") for name in given)
    # The CLI takes over if it is set up for this node, or if a configuration file names the certificate.
    if has_tls and (given >= {"SERVERS", "CA"} or not given >= {"TLS__CERTIFICATE", "TLS__KEY"}):
        os.execvp("quorumlog", ["quorumlog", "health"])
    host, _, port = os.environ.get("QUORUMLOG_CLIENT__LISTEN", "0.0.0.0:9650").rpartition(":")
    host = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "[::]": "::1"}.get(host, host.strip("[]"))
    try:
        serves = is_serving(host, int(port), has_tls)
    except (OSError, EOFError, ValueError) as error:
        print(f"{host}:{port}: {error!r}", file=sys.stderr)
        return 1
    print(f"{host}:{port}: {'serving' if serves else 'not serving'}")
    return 0 if serves else 1


def connect(host: str, port: int, has_tls: bool) -> socket.socket:
    """Connect to the node. Raises OSError."""
    connection = socket.create_connection((host, port), TIMEOUT_S)
    if not has_tls:
        return connection
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The server is this container's own node, and its certificate need not name the loopback address.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(os.environ["QUORUMLOG_TLS__CERTIFICATE"], os.environ["QUORUMLOG_TLS__KEY"])
    context.set_alpn_protocols(["h2"])
    return context.wrap_socket(connection)


def is_serving(host: str, port: int, has_tls: bool) -> bool:
    """Call grpc.health.v1.Health/Check: does it serve? Raises OSError, EOFError, ValueError."""
    with connect(host, port, has_tls) as connection:
        connection.sendall(request(f"{host}:{port}".encode()))
        with connection.makefile("rb") as answer:
            taken = 0
            while taken < ANSWER_BYTES_MAX:
                head = exactly(answer, 9)
                size, kind, flags, stream = int.from_bytes(head[:3], "big"), head[3], head[4], head[5:]
                payload = exactly(answer, size)
                taken += size
                if kind == SETTINGS and not flags & ACK:
                    connection.sendall(frame(SETTINGS, ACK, 0))
                elif stream == b"\0\0\0\1" and kind == DATA and size:
                    return payload[5:] == SERVING
                elif stream == b"\0\0\0\1" and flags & END_STREAM:
                    return False  # an error instead of a response
    raise ValueError("too many frames without a response")


def exactly(answer: BinaryIO, size: int) -> bytes:
    """Read exactly `size` bytes."""
    data = answer.read(size)
    if len(data) < size:
        raise EOFError("the connection closed without a response")
    return data


def request(authority: bytes) -> bytes:
    """Encode the request: preface, settings, headers and message."""
    headers = b"".join(
        (
            b"\x83\x86",  # :method: POST, :scheme: http
            b"\x04" + text(b"/grpc.health.v1.Health/Check"),  # :path
            b"\x01" + text(authority),  # :authority
            b"\x0f\x10" + text(b"application/grpc"),  # content-type
            b"\x00" + text(b"te") + text(b"trailers"),
        )
    )
    return b"".join(
        (
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            frame(SETTINGS, 0, 0),
            frame(HEADERS, END_HEADERS, 1, headers),
            frame(DATA, END_STREAM, 1, EMPTY_MESSAGE),
        )
    )


def text(value: bytes) -> bytes:
    """Encode a string for HPACK, without Huffman coding (RFC 7541)."""
    assert len(value) < 127, value
    return bytes((len(value),)) + value


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encode a frame."""
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload


if __name__ == "__main__":
    sys.exit(main())
