"""Connections to the cluster: endpoints, discovery, retries and TLS."""

from typing import TYPE_CHECKING

from quorumlog.client.base.aliases import lazy_aliases

if not TYPE_CHECKING:  # otherwise type checkers would accept any misspelled name
    __getattr__ = lazy_aliases(
        __name__,
        {
            "Closable": "connection.connection:Closable",
            "Connection": "connection.connection:Connection",
            "ConnectionOptions": "connection.connection:ConnectionOptions",
        },
    )
