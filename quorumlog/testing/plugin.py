"""The pytest fixtures. Every pytest run loads this plugin, so it imports the rest of quorumlog lazily."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from quorumlog.embedded import EmbeddedLog
    from quorumlog.testing.cluster import LocalCluster
    from quorumlog.testing.kafka import KafkaCluster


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


@pytest.fixture(scope="session")
def _quorumlog_kafka_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    from quorumlog.testing.kafka import KafkaCluster

    with KafkaCluster(tmp_path_factory.mktemp("quorumlog-kafka"), 1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _quorumlog_kafka_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    from quorumlog.testing.kafka import KafkaCluster

    with KafkaCluster(tmp_path_factory.mktemp("quorumlog-kafka-cluster")) as cluster:
        yield cluster


@pytest.fixture
def quorumlog_kafka(_quorumlog_kafka_node: KafkaCluster) -> Iterator[KafkaCluster]:
    """One node process for Kafka clients, at `bootstrap_servers`: see testing.kafka.KafkaCluster.

    It starts once per session. After each test, the fixture deletes all topics and consumer groups.
    """
    try:
        yield _quorumlog_kafka_node
    finally:
        _quorumlog_kafka_node.reset()


@pytest.fixture
def quorumlog_kafka_cluster(_quorumlog_kafka_nodes: KafkaCluster) -> Iterator[KafkaCluster]:
    """Like `quorumlog_kafka`, with three nodes that a test can kill, pause and partition."""
    try:
        yield _quorumlog_kafka_nodes
    finally:
        _quorumlog_kafka_nodes.reset()
