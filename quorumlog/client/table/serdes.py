"""Deprecated: use `quorumlog.client.table.table`."""

from quorumlog.client.table.table import Serdes

__all__ = ["Serdes"]
