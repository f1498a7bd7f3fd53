"""Deprecated: use `quorumlog.storage.log`."""

from quorumlog.storage.log import PendingSync

__all__ = ["PendingSync"]
