"""Decides what a node may serve on a port that other machines can reach without TLS.

Such a port is *exposed*: it authenticates nobody, or sends passwords unencrypted. A node starts with an
exposed port only if `insecure_plaintext` is set. The exception is the HTTP port without `http.records`,
which probes and scrapers must reach, and which then returns no record.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumlog.node.config.parse import Address

if TYPE_CHECKING:
    from quorumlog.node.config.node_config import Config

INSECURE: Final = "insecure_plaintext"
KAFKA: Final = "kafka.listen"
_HTTP: Final = "http.listen"


def plaintext_ports(config: Config) -> list[tuple[str, Address]]:
    """Return the setting and the listen address of each port without TLS. The login port always has TLS."""
    ports = []
    if config.tls is None:
        endpoints = {
            "client.listen": config.client,
            "client.external_listen": config.external_client,
            "peer.listen": config.peer,
            "wire.listen": config.wire,
            "wire.external_listen": config.external_wire,
            _HTTP: config.http,
        }
        ports += [(key, each.listen) for key, each in endpoints.items() if each is not None]
    if config.kafka is not None and (config.tls is None or config.kafka.sasl_plaintext):
        ports += [(KAFKA, each.listen) for each in config.kafka.endpoints]
    return ports


def http_hides_records(config: Config) -> bool:
    """Return whether the HTTP port must return no record, because it is exposed only for probes."""
    return not config.http_access.records and any(key == _HTTP for key, _ in _exposed(config))


def refused_port(config: Config) -> tuple[str, Address] | None:
    """Return the first exposed port that would serve records or peers, unless the node may expose ports."""
    if config.insecure_plaintext:
        return None
    serving = (port for port in _exposed(config) if port[0] != _HTTP or config.http_access.records)
    return next(serving, None)


def _exposed(config: Config) -> list[tuple[str, Address]]:
    return [(key, address) for key, address in plaintext_ports(config) if not address.is_loopback]
