"""Fake clusters of one to three nodes in this process."""

from __future__ import annotations

from tests.support.client.clusters import both, cluster, distant, near

__all__ = ["both", "cluster", "distant", "near"]
