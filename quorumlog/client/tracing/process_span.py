"""Deprecated: use `quorumlog.client.tracing.spans`."""

from quorumlog.client.tracing.spans import ProcessSpan

__all__ = ["ProcessSpan"]
