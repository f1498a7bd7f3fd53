"""Deprecated: use `quorumlog.storage.log`."""

from quorumlog.storage.log import Ticket

__all__ = ["Ticket"]
