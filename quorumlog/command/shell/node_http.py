"""A minimal client for a node's HTTP endpoints."""

from __future__ import annotations

import http.client
import ssl
from typing import TYPE_CHECKING, Final

from quorumlog.proto.grpc_names import split_address

if TYPE_CHECKING:
    from quorumlog.client.connection.tls import Tls

TIMEOUT_S: Final = 2.0
METRICS_BYTES: Final = 16 << 20  # the most that is read of /metrics


def get(address: str, path: str, tls: Tls | None, most: int) -> tuple[int, str]:
    """Return the status code and up to `most` bytes of the body. Raises OSError."""
    host, port = split_address(address)
    if tls is None:
        connection = http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
    else:
        context = ssl.create_default_context(cafile=tls.ca)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the authority may be an intermediate
        if tls.cert:
            context.load_cert_chain(tls.cert, tls.key)
        connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read(most).decode(errors="replace")
    except http.client.HTTPException as error:
        raise OSError(str(error) or type(error).__name__) from error
    finally:
        connection.close()
