"""Deprecated: use `quorumlog.client.connection.discovery`."""

from quorumlog.client.connection.discovery import NodeRoute

__all__ = ["NodeRoute"]
