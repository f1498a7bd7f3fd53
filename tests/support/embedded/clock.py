"""A wall clock that a test can move, for the nodes of this process."""

import time
from types import SimpleNamespace

import pytest

from quorumlog.node.cleaner import cleaner
from quorumlog.raft import consensus
from quorumlog.raft.maintenance import retention


@pytest.fixture
def clock(monkeypatch):
    """The node's wall clock."""
    clock = SimpleNamespace(ahead_ms=0, monotonic=time.monotonic)
    clock.time_ns = lambda: time.time_ns() + clock.ahead_ms * 1_000_000
    monkeypatch.setattr(consensus, "time", clock)
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(retention, "CHECK_S", 0.02)
    return clock
