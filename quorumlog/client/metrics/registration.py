"""Deprecated: use `quorumlog.client.metrics.meter`."""

from quorumlog.client.metrics.meter import Registration

__all__ = ["Registration"]
