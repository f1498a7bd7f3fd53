"""The fake clusters of the client's tests; what a run was drawn from."""

from __future__ import annotations

from tests.explore.promises.rounds import SECONDS, SEED
from tests.unit.client.conftest import both, cluster, distant, near

__all__ = ["both", "cluster", "distant", "near"]


def pytest_report_header() -> str:
    """Say how to have the same run."""
    return f"promises: seed {SEED}, {SECONDS:g} s"
