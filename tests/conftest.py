"""What all tests share: hypothesis' profile, clusters of real processes, the Docker engine."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Generator, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import docker
import pytest
from docker.errors import DockerException
from hypothesis import HealthCheck, settings

from quorumlog.client.base.log_relay import log_relay
from quorumlog.proto.invariants import enforce
from quorumlog.raft import loop_guard
from quorumlog.testing.compose import compose_command
from tests.support.compose import build_image
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.object_store import WEED, Seaweed
from tests.support.reports import SHOWN_ON_FAILURE, HasLogs
from tests.support.sync_check import check_syncs

pytest_plugins = [f"tests.support.{each}" for each in ("constants", "seeds", "skips", "tiers")]
_ASSERTING = "backups client cluster command embedded kafka machine node raft releases storage tiered"
pytest.register_assert_rewrite(*(f"tests.support.{each}" for each in _ASSERTING.split()))

# Speed is not asserted: a busy machine is slow at times, and bench/ measures. A failure shall be repeatable.
# The examples follow from the run's seed, also where Hypothesis has detected a CI system.
settings.register_profile(
    "quorumlog",
    deadline=None,
    print_blob=True,
    derandomize=False,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("quorumlog")

os.environ[loop_guard.VARIABLE] = "1"  # for node processes
check_syncs()
enforce()  # every change of an object with invariants is checked


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "fake_nodes: see tests/support/client/clusters.py")
    # Hear Ctrl-C, also if a shell has started the tests in the background: it lets them ignore SIGINT.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the logs of the nodes to a failure: the reason is rarely in the test process."""
    report = yield
    if report.failed:
        clusters: list[HasLogs] = item.stash.get(SHOWN_ON_FAILURE, [])
        for number, cluster in enumerate(clusters):
            report.sections.append((f"nodes of cluster {number}", _logs_of(cluster)))
    return report


def _logs_of(cluster: HasLogs) -> str:
    try:
        return cluster.logs()
    except Exception as error:  # noqa: BLE001 - the failure itself must be shown, not this one in its place
        return f"no logs: {error!r}"


@pytest.fixture(autouse=True)
def _curtain() -> Iterator[None]:
    """Simulated clusters end with their test, and their clock with them."""
    yield
    simulation = sys.modules.get("tests.explore.simulation.process")
    if simulation is not None:
        simulation.stage.clear()


@pytest.fixture
def start_cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[StartCluster]:
    """A function that starts a cluster of `count` nodes with `settings`; all end with the test."""
    clusters = request.node.stash.setdefault(SHOWN_ON_FAILURE, [])
    with ExitStack() as running:

        def start(
            count: int = 3,
            settings: Mapping[str, object] | None = None,
            *,
            name: str = "test",
            serving: bool = True,
        ) -> NodeCluster:
            directory = tmp_path / f"cluster-{len(clusters)}"
            cluster = running.enter_context(NodeCluster(directory, count, settings, name=name))
            clusters.append(cluster)
            if serving:
                cluster.start()
                cluster.wait_for_leader()
            return cluster

        yield start


@pytest.fixture
def cluster(start_cluster: StartCluster) -> NodeCluster:
    """Three nodes that agree on a leader."""
    return start_cluster()


@pytest.fixture(scope="session")
def docker_engine() -> Iterator[docker.DockerClient]:
    """A client of the Docker engine; skips if there is none."""
    try:
        engine = docker.from_env()
        engine.ping()
    except DockerException as error:
        pytest.skip(f"no Docker engine answers: {error}")
    yield engine
    engine.close()


@pytest.fixture(scope="session")
def compose() -> list[str]:
    """How compose is called on this machine; skips if it is missing."""
    found = compose_command()
    if found is None:
        pytest.skip("neither `docker compose` nor docker-compose is installed")
    return found


@pytest.fixture(scope="session")
def image(docker_engine: docker.DockerClient, compose: list[str]) -> Iterator[str]:
    """The project's image, built from this checkout."""
    tag = build_image()
    yield tag
    docker_engine.images.remove(tag, force=True)


class RelayedLogCapture:
    """caplog, after the log records of the shared event loop have reached their handlers."""

    def __init__(self, capture: pytest.LogCaptureFixture) -> None:
        self._capture = capture

    def __getattr__(self, name: str) -> object:
        log_relay.flush()
        return getattr(self._capture, name)


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture) -> RelayedLogCapture:
    return RelayedLogCapture(caplog)


@pytest.fixture(scope="session")
def seaweed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Seaweed]:
    """A real S3-compatible store, one per worker. Each test creates its own buckets."""
    if WEED is None:
        pytest.skip("no weed on PATH: see tests/support/object_store.py")
    with Seaweed(tmp_path_factory.mktemp("weed")) as store:
        yield store
