"""Writes a log of a lower feature level with today's code, for tests of what happens to such data."""

from contextlib import contextmanager

import pytest

from quorumlog.node.machine import feature_level


@contextmanager
def older_level(level):
    """Nodes that start in this block stay at `level`. Use only the operations that it had."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(feature_level, "NEWEST_LEVEL", level)
        patch.setattr(feature_level, "FLOOR_LEVEL", min(level, feature_level.FLOOR_LEVEL))
        yield
