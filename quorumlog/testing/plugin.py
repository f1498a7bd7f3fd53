"""The pytest fixtures. Every pytest run loads this plugin, so it imports the rest of quorumlog lazily."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from quorumlog.embedded import EmbeddedLog
    from quorumlog.testing.cluster import LocalCluster
    from quorumlog.testing.compose import ComposeCluster
    from quorumlog.testing.kafka import KafkaCluster

_CONTAINER_OPTIONS = "quorumlog_compose", "quorumlog_project", "quorumlog_image"


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that run `quorumlog_cluster` on containers."""
    add = parser.getgroup("quorumlog").addoption
    add("--quorumlog-compose", action="store_true", help="run quorumlog_cluster on a new compose project")
    add("--quorumlog-image", metavar="TAG", help="the same, with this image")
    add("--quorumlog-project", metavar="NAME", help="run quorumlog_cluster on this existing compose project")


def pytest_configure(config: pytest.Config) -> None:
    """Refuse options that cannot work, before any test runs."""
    if config.getoption("quorumlog_project") and config.getoption("quorumlog_image"):
        raise pytest.UsageError("--quorumlog-project takes no --quorumlog-image: the project has its own")
    if config.getoption("quorumlog_project") and config.getoption("numprocesses", None) not in (None, 0, 1):
        raise pytest.UsageError("--quorumlog-project: parallel tests would inject faults into one cluster")
    if any(map(config.getoption, _CONTAINER_OPTIONS)):
        from quorumlog.proto.extras import MissingExtra, require

        try:
            require("docker", "testing on containers")
        except MissingExtra as error:
            raise pytest.UsageError(str(error)) from None


def _require(extra: str) -> None:
    from quorumlog.proto.extras import require

    require(extra, "testing on local processes")


@pytest.fixture
def quorumlog_embedded(tmp_path: Path) -> Iterator[EmbeddedLog]:
    """An empty log in the test's process: quorumlog.open() on a new directory for each test."""
    import quorumlog

    with quorumlog.open(tmp_path / "quorumlog") as log:
        yield log


@pytest.fixture(scope="session")
def _quorumlog_processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    _require("server")
    from quorumlog.testing.cluster import LocalCluster

    with LocalCluster(tmp_path_factory.mktemp("quorumlog-cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _quorumlog_containers(pytestconfig: pytest.Config) -> Iterator[ComposeCluster]:
    from quorumlog.testing.compose import ComposeCluster, ComposeError

    project, image = pytestconfig.getoption("quorumlog_project"), pytestconfig.getoption("quorumlog_image")
    with ExitStack() as stack:
        problem = ""
        try:
            cluster = stack.enter_context(ComposeCluster(project, image=image))
        except ComposeError as error:
            problem = str(error)
        if problem:
            pytest.fail(problem, pytrace=False)
        yield cluster


@pytest.fixture
def quorumlog_cluster(request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """Three real node processes that a test can kill, pause and cut off: see testing.cluster.LocalCluster.

    They start once per session. After each test, the fixture repairs them, deletes the test's topics and
    closes its clients. With --quorumlog-compose they are containers: see testing.compose.ComposeCluster.
    """
    on_containers = any(map(request.config.getoption, _CONTAINER_OPTIONS))
    cluster = request.getfixturevalue("_quorumlog_containers" if on_containers else "_quorumlog_processes")
    try:
        yield cluster
    finally:
        cluster.reset()


@pytest.fixture(scope="session")
def _quorumlog_kafka_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    _require("kafka")
    from quorumlog.testing.kafka import KafkaCluster

    with KafkaCluster(tmp_path_factory.mktemp("quorumlog-kafka"), 1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _quorumlog_kafka_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    _require("kafka")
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
