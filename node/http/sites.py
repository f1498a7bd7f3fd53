"""Decides which host names and web origins may use the HTTP port.

By DNS rebinding, another site's page reaches this port under that site's name, as its own origin. Only the
Host header reveals it. An IP address cannot be rebound, and with TLS the certificate would not match.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from quorumlog.node.config.node_config import Config
from quorumlog.node.config.parse import Address

_CACHED_HOSTS: Final = 16


class Sites:
    """The node's own names, and the other origins that it trusts."""

    def __init__(self, config: Config) -> None:
        assert config.http is not None, "the HTTP listener requires http.listen to be set"
        access = config.http_access
        self.origins = access.origins
        self._schemes = ("https",) if config.tls else ("http", "https")  # a proxy may end TLS
        self._guards_all = config.http.listen.is_loopback
        # A container binds a wildcard address, although its port is published on loopback.
        self._guards_records = access.records and config.tls is None
        advertised = _advertised(config) if access.records else [config.http.advertised]
        self._names = {"", "localhost", *access.hosts, *(address.host.lower() for address in advertised)}

    def allows_host(self, header: str, *, shows_records: bool) -> bool:
        if self._guards_all or (shows_records and self._guards_records):
            return _name_in(header) in self._names
        return True

    def is_own_origin(self, origin: str, host: str) -> bool:
        """Return whether a page was loaded from the allowed `host` that its request goes to."""
        scheme, _, authority = origin.partition("://")
        return scheme in self._schemes and authority == host


@lru_cache(_CACHED_HOSTS)
def _name_in(header: str) -> str:
    """Return the DNS name in a Host header; empty if it has none."""
    host = re.sub(r":\d*$", "", header).strip("[]").lower()
    return "" if Address(host, 0).is_number else host


def _advertised(config: Config) -> list[Address]:
    endpoints = [config.http, config.client, config.peer, config.wire, config.login, config.external_wire]
    if config.kafka is not None:
        endpoints += config.kafka.endpoints
    addresses = [endpoint.advertised for endpoint in endpoints if endpoint is not None]
    if config.external is not None:
        addresses.append(config.external)
    return addresses
