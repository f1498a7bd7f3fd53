"""Makes gRPC channels resolve host names as the system does.

gRPC's default resolver asks the name server for each address family that /etc/hosts lacks, so it cannot
connect while that server is down. Its native resolver can be chosen only for a whole process, and blocks the
threads that all channels share: three names that hang stall every call for seconds.

So clients and nodes look a name up themselves. They give gRPC its addresses as the target, and the name as
the AUTHORITY, which is what TLS verifies and proxies route by.
"""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Iterable
from typing import Any, Final
from urllib.parse import quote

AUTHORITY: Final = "grpc.default_authority"
_PORT_MAX: Final = 65535


def split_address(address: str) -> tuple[str, int]:
    """Return the host and the port of "host:port" or "[::1]:port". Raises ValueError."""
    host, colon, port = address.rpartition(":")
    if not (colon and port.isascii() and port.isdigit() and int(port) <= _PORT_MAX):
        raise ValueError(f"expected host:port, got {address!r}")
    return host.strip("[]"), int(port)


def host_of(address: str) -> str:
    """Return the host of an address, or "" if it is not "host:port", like that of a listener that is off."""
    try:
        return split_address(address)[0]
    except ValueError:
        return ""


def join_address(host: str, port: int) -> str:
    """Return "host:port", with an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_ip(host: str) -> bool:
    """Return whether a host is an IP address, which needs no lookup."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def ips_of(found: Iterable[tuple[Any, ...]]) -> list[str]:
    """Return the distinct addresses in a result of getaddrinfo(), in order. A link-local one has its zone."""
    places = (each[4] for each in found)
    return list(dict.fromkeys(f"{at[0]}%{at[3]}" if len(at) == 4 and at[3] else at[0] for at in places))


def implied_ips(host: str) -> list[str]:
    """Return loopback for a name under `.localhost`, which gRPC resolves although the system may not."""
    return ["127.0.0.1", "::1"] if host.lower().endswith(".localhost") else []


def target_of(ips: list[str], port: int) -> str:
    """Return the target of a channel that tries all of `ips`, in order."""
    if not any(":" in ip for ip in ips):
        return "ipv4:" + ",".join(f"{ip}:{port}" for ip in ips)
    # A target has only one family. gRPC reaches a mapped IPv4 address even on a host without IPv6.
    mapped = (quote(ip, safe=":") if ":" in ip else f"::ffff:{ip}" for ip in ips)
    return "ipv6:" + ",".join(f"[{ip}]:{port}" for ip in mapped)


def use_native_resolver() -> None:
    """Choose the native resolver, before gRPC starts. Only for our own processes that give gRPC one name."""
    os.environ.setdefault("GRPC_DNS_RESOLVER", "native")
