"""Deprecated: use `quorumlog.client.tracing.spans`."""

from quorumlog.client.tracing.spans import SendSpan

__all__ = ["SendSpan"]
