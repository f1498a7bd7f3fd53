"""Deprecated: use `quorumlog.client.base.loop_thread`."""

from quorumlog.client.base.loop_thread import Waker

Doorbell = Waker

__all__ = ["Doorbell"]
