"""Deprecated: use `quorumlog.client.base.arguments`."""

from quorumlog.client.base.arguments import Duration

__all__ = ["Duration"]
