"""Opens TCP connections for the transports that do not use grpcio."""

from __future__ import annotations

import asyncio
import encodings.idna  # noqa: F401 - else a resolver thread does, and a fork could inherit the import lock
import ipaddress
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress

from quorumlog.client.base import errors
from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.base.threads import unpatched_getaddrinfo
from quorumlog.client.connection.tls import Tls


async def dial(
    new_protocol: Callable[[], asyncio.BaseProtocol], address: str, context: ssl.SSLContext | None = None
) -> asyncio.Transport:
    """Connect to "host:port", trying each address of the host. Raises OSError.

    It resolves the name itself. If uvloop does, and is cancelled, it later logs the lookup's failure.
    """
    loop, (host, _, port) = asyncio.get_running_loop(), address.rpartition(":")
    host = host.strip("[]")

    async def connect(ip: str) -> asyncio.Transport:
        name = host if context is not None else None
        return (await loop.create_connection(new_protocol, ip, int(port), ssl=context, server_hostname=name))[
            0
        ]

    *others, last = await _resolve(host)
    for each in others:
        try:
            return await connect(each)
        except ssl.SSLError:
            raise
        except OSError:
            continue
    return await connect(last)


async def _resolve(host: str) -> list[str]:
    with suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    lookup = unpatched_getaddrinfo()
    if lookup is not None or this_thread.is_shared_loop:
        found = await off_loop(lookup or socket.getaddrinfo, host, None, 0, socket.SOCK_STREAM)
    else:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return [str(each[4][0]) for each in found]


def ssl_context(tls: Tls | None) -> ssl.SSLContext | None:
    """Return the context for a client's TLS settings, if any. Raises UnknownOption."""
    if tls is None:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the authority may be an intermediate
    try:
        context.load_verify_locations(tls.ca)
        if tls.cert:
            context.load_cert_chain(tls.cert, tls.key)
    except OSError as error:  # the files are being replaced
        raise errors.UnknownOption(f"tls: {error}") from error
    return context
