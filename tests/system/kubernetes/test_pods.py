"""The life of pods, by deploy/kubernetes and docs/operate/kubernetes.md, on the Docker engine."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import docker
import pytest

from tests.support.csi_driver import CsiDriver
from tests.support.docs.shell import Command, Differs, Shell
from tests.support.kubectl import Kubectl
from tests.support.load import Load, check_replica
from tests.support.pods import MANIFEST, Pods, page_section
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import eventually

pytestmark = pytest.mark.timeout(1200)

FIRST = ["quorumlog-0", "quorumlog-1", "quorumlog-2"]


@pytest.fixture(scope="module")
def started(docker_engine: docker.DockerClient, image: str) -> Iterator[Pods]:
    """The StatefulSet, for all tests here: each leaves three ready pods."""
    with Pods(docker_engine, image) as pods:
        pods.start("quorumlog-0")
        yield pods


@pytest.fixture
def pods(started: Pods, request: pytest.FixtureRequest) -> Pods:
    request.node.stash[SHOWN_ON_FAILURE] = [started]
    return started


@pytest.fixture
def shell(pods: Pods, tmp_path: Path) -> Iterator[Shell]:
    """A shell in which `kubectl` is there for these pods."""
    with Kubectl(tmp_path, pods.kubectl) as kubectl:
        environment = {**os.environ, "PATH": f"{kubectl.directory}:{os.environ['PATH']}"}
        with Shell(tmp_path / "page", environment) as shell:
            yield shell


@pytest.fixture
def three_pods(pods: Pods, shell: Shell) -> None:
    """Start the other two pods, unless the first test has done so."""
    if pods.names != FIRST:
        run_section("Start", shell)


def run_section(heading: str, shell: Shell) -> None:
    """Run the page's first commands below a heading."""
    block = page_section(heading)
    shell.run(Command(block.line, block.text, None), block.where)


@pytest.fixture
def background() -> Iterator[ThreadPoolExecutor]:
    """Threads for deletions that wait. After a failure, they end when the containers are removed."""
    executor = ThreadPoolExecutor()
    yield executor
    executor.shutdown(wait=False)


def wait_until_held(pods: Pods, pod: str, reason: str) -> None:
    line = f"{pod} keeps running, because {reason}"
    eventually(lambda: line in pods.log(pod), line, 60)


def test_the_first_pod_waits_for_the_names_of_the_others(pods: Pods, shell: Shell) -> None:
    missing = "resolved the addresses of 1 of 3 members; waiting for quorumlog-1.quorumlog-headless"
    eventually(lambda: missing in pods.log("quorumlog-0"), "the log names those that are missing", 60)
    assert pods.passes("livenessProbe", "quorumlog-0")
    assert not pods.passes("readinessProbe", "quorumlog-0")
    run_section("Start", shell)
    assert "3 of 3 nodes reachable" in pods.run("quorumlog-0", "quorumlog", "cluster", "status")
    assert pods.names == FIRST


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_a_leader_that_moves_hands_over_and_is_found_at_its_new_address(pods: Pods) -> None:
    leader = pods.wait_for_leader()
    pods.replica(leader).create_topic("moved")
    others = [pod for pod in FIRST if pod != leader]
    with Load("load", [pods.servers[pod] for pod in others], "moved") as load:
        load.wait_for_more()
        assert pods.replace(leader) == 0, "the stop was graceful"
        assert f"{pods.wait_for_leader(others)} is the leader" in pods.farewells[leader]
        load.wait_for_more()
        pods.wait_until_ready()
        # The others pass writes on to the old leader's new address: their clients cannot reach it themselves.
        # By default gRPC would look the name up again after half a minute.
        pods.run(leader, "quorumlog", "cluster", "transfer", leader)
        load.wait_for_more(units=10)
        promised = load.finish()
    for pod in FIRST:
        check_replica(pods.replica(pod), "moved", promised)


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_a_restart_fails_no_write(pods: Pods, shell: Shell) -> None:
    pods.replica("quorumlog-0").create_topic("restarted")
    pods.farewells.clear()
    with Load("load", [pods.servers[pod] for pod in FIRST], "restarted") as load:
        load.wait_for_more()
        run_section("Restart and update", shell)
        assert list(pods.farewells) == FIRST[::-1]
        promised = load.finish()
    for pod in FIRST:
        check_replica(pods.replica(pod), "restarted", promised)


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_two_deleted_pods_stop_one_after_the_other(pods: Pods, background: ThreadPoolExecutor) -> None:
    """A rollback deletes the last pod, although the rollout has already deleted another."""
    pods.crash("quorumlog-0")
    deletions = [background.submit(pods.end, pod) for pod in FIRST[1:]]
    for pod in FIRST[1:]:
        wait_until_held(pods, pod, "quorumlog-0 is not ready")
    pods.start("quorumlog-0")
    assert deletions[0].result() == 0
    wait_until_held(pods, "quorumlog-2", "quorumlog-1 is not ready")
    pods.start("quorumlog-1")
    assert deletions[1].result() == 0
    pods.start("quorumlog-2")
    pods.wait_until_ready()


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_a_deleted_pod_waits_through_the_replacement_of_a_node(
    pods: Pods, background: ThreadPoolExecutor
) -> None:
    pods.lose("quorumlog-0")
    deletion = background.submit(pods.end, "quorumlog-2")
    wait_until_held(pods, "quorumlog-2", "quorumlog-0 is not ready")
    pods.run("quorumlog-1", "quorumlog", "cluster", "remove", "quorumlog-0", "--yes")
    wait_until_held(pods, "quorumlog-2", "the cluster has only two members")
    pods.start("quorumlog-0")
    add = "until quorumlog cluster add quorumlog-0 quorumlog-0.quorumlog-headless:9651; do sleep 1; done"
    pods.run("quorumlog-1", "timeout", "120", "sh", "-c", add)
    assert deletion.result() == 0
    pods.start("quorumlog-2")
    pods.wait_until_ready()


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_one_of_five_waits_too_until_the_operator_stops_it(
    pods: Pods, shell: Shell, background: ThreadPoolExecutor
) -> None:
    run_section("From three nodes to five", shell)
    pods.wait_until_ready()
    pods.crash("quorumlog-1")
    deletion = background.submit(pods.end, "quorumlog-4")
    wait_until_held(pods, "quorumlog-4", "quorumlog-1 is not ready")
    pods.run("quorumlog-4", "touch", "/tmp/stop")
    assert deletion.result() == 0
    pods.start("quorumlog-1", "quorumlog-4")
    pods.wait_until_ready()
    run_section("From five to three", shell)
    pods.wait_until_ready()


def test_the_certificates_that_volumes_ask_for_let_nodes_and_people_in(
    docker_engine: docker.DockerClient, image: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    manifest = MANIFEST.parents[1] / "tls" / "statefulset.yaml"
    with Pods(docker_engine, image, manifest, CsiDriver(tmp_path)) as pods:
        request.node.stash[SHOWN_ON_FAILURE] = [pods]
        pods.scale(3)
        pods.wait_until_ready()
        status = json.loads(pods.run("quorumlog-0", "quorumlog", "cluster", "status", "-o", "json"))
        assert [node["reachable"] for node in status["nodes"]] == [True] * 3
        pods.run("quorumlog-0", "quorumlog", "topic", "create", "orders", "-s", "quorumlog:9650")
        assert "is the leader" in pods.run(status["leader_id"], "quorumlog", "cluster", "transfer")


@pytest.mark.long
def test_a_deleted_pod_waits_with_tls(
    docker_engine: docker.DockerClient, image: str, tmp_path: Path, background: ThreadPoolExecutor
) -> None:
    manifest = MANIFEST.parents[1] / "tls" / "statefulset.yaml"
    with Pods(docker_engine, image, manifest, CsiDriver(tmp_path)) as pods:
        pods.scale(3)
        pods.wait_until_ready()
        pods.crash("quorumlog-1")
        deletion = background.submit(pods.end, "quorumlog-2")
        wait_until_held(pods, "quorumlog-2", "quorumlog-1 is not ready")
        pods.start("quorumlog-1")
        assert deletion.result() == 0


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_three_become_five_become_three_and_a_lost_volume_is_replaced(pods: Pods, shell: Shell) -> None:
    """As the page says, command by command, while records are written."""
    pods.replica("quorumlog-0").create_topic("scaled")
    with Load("load", [pods.servers["quorumlog-0"]], "scaled") as load:
        load.wait_for_more()
        run_section("From three nodes to five", shell)
        pods.wait_until_ready()
        assert "5 voters" in pods.run("quorumlog-4", "quorumlog", "cluster", "members")
        run_section("From five to three", shell)
        assert "3 voters" in pods.run("quorumlog-0", "quorumlog", "cluster", "members")
        pods.lose("quorumlog-2")
        pods.start("quorumlog-2")
        eventually(lambda: "is not voting" in pods.log("quorumlog-2"), "an empty node does not vote", 60)
        load.wait_for_more()
        run_section("A volume is lost", shell)
        pods.wait_until_ready()
        promised = load.finish()
    for pod in FIRST:
        check_replica(pods.replica(pod), "scaled", promised)


@pytest.mark.long
@pytest.mark.usefixtures("three_pods")
def test_no_volume_is_deleted_without_a_majority(pods: Pods, shell: Shell) -> None:
    run_section("From three nodes to five", shell)
    down = ["quorumlog-1", "quorumlog-3", "quorumlog-4"]
    for pod in down:
        pods.crash(pod)
    eventually(lambda: not pods.passes("readinessProbe", "quorumlog-0"), "the leader steps down")
    for heading in ("From five to three", "A volume is lost"):
        with pytest.raises(Differs, match=r"cluster remove \S+ --yes ended with"):
            run_section(heading, shell)
    pods.start(*down)
    pods.wait_until_ready()  # a pod with a new volume would not vote, and so never be ready
    run_section("From five to three", shell)
