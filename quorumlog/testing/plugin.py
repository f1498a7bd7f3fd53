"""The fixtures for pytest, described in the package. Every run of pytest loads this, so it imports little."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from quorumlog.embedded import EmbeddedLog
    from quorumlog.testing.cluster import LocalCluster


@pytest.fixture
def quorumlog_embedded(tmp_path: Path) -> Iterator[EmbeddedLog]:
    """An empty log in the test's process: quorumlog.open() on a new directory for each test."""
    import quorumlog

    with quorumlog.open(tmp_path / "quorumlog") as log:
        yield log


@pytest.fixture(scope="session")
def _quorumlog_processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    from quorumlog.testing.cluster import LocalCluster

    with LocalCluster(tmp_path_factory.mktemp("quorumlog-cluster")) as cluster:
        yield cluster


@pytest.fixture
def quorumlog_cluster(_quorumlog_processes: LocalCluster) -> Iterator[LocalCluster]:
    """Three real node processes that a test can kill, pause and cut off: see testing.cluster.LocalCluster.

    They start once per session. After each test, the fixture repairs them, deletes the test's topics and
    closes its clients.
    """
    try:
        yield _quorumlog_processes
    finally:
        _quorumlog_processes.reset()
