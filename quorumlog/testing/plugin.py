"""The pytest fixtures. Every pytest run loads this plugin, so it imports the rest of quorumlog lazily."""

from __future__ import annotations

import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from quorumlog.embedded import EmbeddedLog
    from quorumlog.testing.cluster import LocalCluster
    from quorumlog.testing.compose import ComposeCluster
    from quorumlog.testing.kafka import KafkaCluster

_CONTAINER_OPTIONS = "quorumlog_compose", "quorumlog_project", "quorumlog_image"
_PROXIED = "quorumlog_proxied"
# The fixtures' clusters in the current test, whose arguments lack those from getfixturevalue().
_in_use: list[Any] = []


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that run `quorumlog_cluster` on containers."""
    add = parser.getgroup("quorumlog").addoption
    add("--quorumlog-compose", action="store_true", help="run quorumlog_cluster on a new compose project")
    add("--quorumlog-image", metavar="TAG", help="the same, with this image")
    add("--quorumlog-project", metavar="NAME", help="run quorumlog_cluster on this existing compose project")


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, and refuse options that cannot work before any test runs."""
    config.addinivalue_line(
        "markers", f"{_PROXIED}: put a proxy before the cluster, for faults between programs and nodes"
    )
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


@pytest.hookimpl(hookwrapper=True)  # `wrapper=True` would break every run of an older pytest
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the nodes' logs to a failure's report, also for a cluster from the user's own fixture."""
    outcome = yield
    base = sys.modules.get("quorumlog.testing.base")
    if base is None or outcome.excinfo is not None or not (report := outcome.get_result()).failed:
        return
    values = [*_in_use, *(getattr(item, "funcargs", None) or {}).values()]
    for cluster in dict.fromkeys(each for each in values if issubclass(type(each), base.Cluster)):
        try:
            logs = cluster.logs()
        except Exception as error:  # noqa: BLE001 - it would end the run, and hide the test's failure
            logs = f"the logs cannot be read: {error!r}"
        report.sections.append(("Logs of the quorumlog nodes", logs))


def _require(extra: str) -> None:
    from quorumlog.proto.extras import require

    require(extra, "testing on local processes")


@pytest.fixture
def quorumlog_embedded(tmp_path: Path) -> Iterator[EmbeddedLog]:
    """An empty log in the test's process: quorumlog.open() on a new directory for each test."""
    import quorumlog

    with quorumlog.open(tmp_path / "quorumlog") as log:
        yield log


def _is_proxied(request: pytest.FixtureRequest) -> bool:
    return request.node.get_closest_marker(_PROXIED) is not None


def _for_one_test(request: pytest.FixtureRequest, name: str, *, proxied: bool) -> Iterator[Any]:
    """Yield the session's cluster from the fixture `name`, or its twin behind a proxy, and then reset it."""
    cluster = request.getfixturevalue(f"{name}_proxied" if proxied else name)
    _in_use.append(cluster)
    try:
        yield cluster
    finally:
        _in_use.remove(cluster)
        cluster.reset()


def _processes(directories: pytest.TempPathFactory, *, proxied: bool) -> Iterator[LocalCluster]:
    _require("server")
    from quorumlog.testing.cluster import LocalCluster

    # As in compose.proxied.yaml: the faults apply to HTTP, too.
    settings = {"http.records": "true"} if proxied else None
    with LocalCluster(directories.mktemp("quorumlog-cluster"), settings=settings, proxied=proxied) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _quorumlog_processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    yield from _processes(tmp_path_factory, proxied=False)


@pytest.fixture(scope="session")
def _quorumlog_processes_proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    yield from _processes(tmp_path_factory, proxied=True)


def _containers(config: pytest.Config, *, proxied: bool) -> Iterator[ComposeCluster]:
    from quorumlog.testing.compose import ComposeCluster, ComposeError

    project, image = config.getoption("quorumlog_project"), config.getoption("quorumlog_image")
    with ExitStack() as stack:
        problem = ""
        try:
            cluster = stack.enter_context(ComposeCluster(project, image=image, proxied=proxied))
        except ComposeError as error:
            problem = str(error)
        if problem:
            pytest.fail(problem, pytrace=False)
        yield cluster


@pytest.fixture(scope="session")
def _quorumlog_containers(pytestconfig: pytest.Config) -> Iterator[ComposeCluster]:
    yield from _containers(pytestconfig, proxied=False)


@pytest.fixture(scope="session")
def _quorumlog_containers_proxied(pytestconfig: pytest.Config) -> Iterator[ComposeCluster]:
    yield from _containers(pytestconfig, proxied=True)


@pytest.fixture
def quorumlog_cluster(request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """Three real node processes that a test can kill, pause and cut off: see testing.cluster.LocalCluster.

    They start once per session. After each test, the fixture repairs them, deletes the test's topics and
    closes its clients. With --quorumlog-compose they are containers: see testing.compose.ComposeCluster.
    Mark a test with `quorumlog_proxied` for faults between programs and the nodes.
    """
    on_containers = any(map(request.config.getoption, _CONTAINER_OPTIONS))
    name = "_quorumlog_containers" if on_containers else "_quorumlog_processes"
    # An existing project has its addresses. Its faults then raise UnsupportedFault, which says so.
    proxied = _is_proxied(request) and not request.config.getoption("quorumlog_project")
    yield from _for_one_test(request, name, proxied=proxied)


def _kafka(directories: pytest.TempPathFactory, count: int, *, proxied: bool) -> Iterator[KafkaCluster]:
    _require("kafka")
    from quorumlog.testing.kafka import KafkaCluster

    with KafkaCluster(directories.mktemp("quorumlog-kafka"), count, proxied=proxied) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _quorumlog_kafka_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    yield from _kafka(tmp_path_factory, 1, proxied=False)


@pytest.fixture(scope="session")
def _quorumlog_kafka_node_proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    yield from _kafka(tmp_path_factory, 1, proxied=True)


@pytest.fixture(scope="session")
def _quorumlog_kafka_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    yield from _kafka(tmp_path_factory, 3, proxied=False)


@pytest.fixture(scope="session")
def _quorumlog_kafka_nodes_proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    yield from _kafka(tmp_path_factory, 3, proxied=True)


@pytest.fixture
def quorumlog_kafka(request: pytest.FixtureRequest) -> Iterator[KafkaCluster]:
    """One node process for Kafka clients, at `bootstrap_servers`: see testing.kafka.KafkaCluster.

    It starts once per session. After each test, the fixture deletes all topics and consumer groups.
    """
    yield from _for_one_test(request, "_quorumlog_kafka_node", proxied=_is_proxied(request))


@pytest.fixture
def quorumlog_kafka_cluster(request: pytest.FixtureRequest) -> Iterator[KafkaCluster]:
    """Like `quorumlog_kafka`, with three nodes that a test can kill, pause and partition."""
    yield from _for_one_test(request, "_quorumlog_kafka_nodes", proxied=_is_proxied(request))
