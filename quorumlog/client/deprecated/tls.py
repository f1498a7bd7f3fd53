"""Deprecated: use `quorumlog.client.connection.tls`."""

from quorumlog.client.connection.tls import *  # noqa: F403 - an alias of the whole module
