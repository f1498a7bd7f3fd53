"""Deprecated: use `quorumlog.storage.log`."""

from quorumlog.storage.log import Drop

__all__ = ["Drop"]
