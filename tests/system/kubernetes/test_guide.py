"""The chart and docs/operate/kubernetes.md on a real Kubernetes of one host."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.control_plane import PROGRAMS
from tests.support.docs.pages import TOP
from tests.support.kubernetes import Kubernetes
from tests.support.pods import page_section
from tests.support.programs import found
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.timeout(1200),
    pytest.mark.long,
]

CHART = TOP / "deploy" / "kubernetes" / "chart"
READY = "kubectl rollout status statefulset/quorumlog --timeout 240s"
UPGRADE = f"helm upgrade quorumlog {CHART} --reuse-values"
ALL_PODS = "pod -l app.kubernetes.io/instance=quorumlog"
CLI = "kubectl exec quorumlog-1 -- quorumlog {} --servers quorumlog:9650"  # by the Service's name


@pytest.fixture
def kubernetes(image: str, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Kubernetes]:
    """One whose default namespace takes no pod with more rights than it needs."""
    for program in (
        *PROGRAMS,
        "helm",
        "kubelet",
        "kube-proxy",
        "kube-scheduler",
        "coredns",
        "containerd",
        "runc",
    ):
        found(program)
    with Kubernetes(tmp_path, [image]) as kubernetes:
        request.node.stash[SHOWN_ON_FAILURE] = [kubernetes]
        kubernetes.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
        yield kubernetes


def install(image: str) -> str:
    values = f"insecurePlaintext=true,image={image},shareHosts=true,resources.requests.cpu=50m"
    return f"helm install quorumlog {CHART} --set {values} --wait"


@pytest.fixture
def installed(kubernetes: Kubernetes, image: str) -> Kubernetes:
    """With the chart and one record. Only Helm has waited for the pods."""
    kubernetes.run(install(image))
    assert ready_count(kubernetes) == 3
    kubernetes.run(CLI.format("topic create orders"))
    kubernetes.run(CLI.format("produce orders espresso"))
    return kubernetes


def pods(kubernetes: Kubernetes) -> list[Any]:
    return list(json.loads(kubernetes.run(f"kubectl get {ALL_PODS} -o json"))["items"])


def uids(kubernetes: Kubernetes) -> list[str]:
    return [pod["metadata"]["uid"] for pod in pods(kubernetes)]


def ready_count(kubernetes: Kubernetes) -> int:
    return sum(
        each["ready"] for pod in pods(kubernetes) for each in pod["status"].get("containerStatuses", ())
    )


def break_first_pod(kubernetes: Kubernetes) -> None:
    kubernetes.run("kubectl set image pod/quorumlog-0 node=pause:test")
    kubernetes.run("kubectl wait pod/quorumlog-0 --for condition=Ready=false --timeout 120s")


def wait_until_held(kubernetes: Kubernetes) -> None:
    line = "quorumlog-2 keeps running, because quorumlog-0 is not ready"
    eventually(lambda: line in kubernetes.run("kubectl logs quorumlog-2"), line, 60)


def test_the_chart_and_the_page_do_what_they_say(installed: Kubernetes) -> None:
    for heading in ("From three nodes to five", "From five to three", "A volume is lost"):
        installed.run(f"{page_section(heading).text}\n{READY}")
    assert "3 voters" in installed.run("kubectl exec quorumlog-2 -- quorumlog cluster members")
    before = uids(installed)
    assert not installed.succeeds(f"{UPGRADE} --set storage.size=200Gi")
    for number in (0, 1):
        installed.run(f"cd {TOP}\n{page_section('Grow the volumes', number).text}")
    sizes = "kubectl get pvc,statefulset -o jsonpath={..spec.resources.requests.storage}"
    assert installed.run(sizes).split() == ["200Gi"] * 4
    assert uids(installed) == before
    assert "espresso" in installed.run(CLI.format("consume orders --exit"))


def test_an_upgrade_replaces_every_pod_and_a_failed_one_rolls_back(installed: Kubernetes) -> None:
    first = uids(installed)
    installed.run(f"{UPGRADE} --set 'settings.log\\.retention_age=7d' --wait")
    second = uids(installed)
    assert set(first).isdisjoint(second)
    assert ready_count(installed) == 3

    broken = "--set 'settings.log\\.retention_age=soon' --rollback-on-failure --timeout 60s"
    assert not installed.succeeds(f"{UPGRADE} {broken}")
    installed.run(READY)
    assert installed.run("kubectl exec quorumlog-2 -- printenv QUORUMLOG_LOG__RETENTION_AGE") == "7d\n"
    assert uids(installed)[:2] == second[:2]
    assert "espresso" in installed.run(CLI.format("consume orders --exit"))


def test_a_restart_stops_no_node_while_one_is_down(installed: Kubernetes) -> None:
    before = uids(installed)
    break_first_pod(installed)
    installed.run("kubectl rollout restart statefulset/quorumlog")
    wait_until_held(installed)
    # Longer than all of the hook's other waits together.
    assert not installed.succeeds("kubectl rollout status statefulset/quorumlog --timeout 40s")
    installed.run("kubectl exec quorumlog-1 -- quorumlog produce orders latte")
    assert uids(installed) == before

    installed.run(f"kubectl delete pod quorumlog-0\n{READY}")
    assert set(before).isdisjoint(uids(installed))
    assert "latte" in installed.run(CLI.format("consume orders --exit"))


def test_a_failed_install_is_repaired_and_all_pods_can_stop(kubernetes: Kubernetes, image: str) -> None:
    assert not kubernetes.succeeds(f"{install('pause:test')} --timeout 10s")
    kubernetes.run(f"{UPGRADE} --set image={image}\nkubectl delete {ALL_PODS}\n{READY}")

    kubernetes.run("kubectl scale statefulset/quorumlog --replicas 0")
    eventually(lambda: not pods(kubernetes), "scaling to zero stops all pods", 120)
    kubernetes.run(f"kubectl scale statefulset/quorumlog --replicas 3\n{READY}")

    break_first_pod(kubernetes)
    kubernetes.run("helm uninstall quorumlog")
    eventually(lambda: not pods(kubernetes), "an uninstall does not wait for the pod that is down", 120)


def test_a_frozen_node_does_not_use_up_the_grace_period(installed: Kubernetes) -> None:
    """A terminating pod has no liveness probe, which would kill the node."""
    before = uids(installed)
    break_first_pod(installed)
    installed.run("kubectl delete pod quorumlog-2 --wait=false")
    wait_until_held(installed)
    freeze = 'kill -STOP $(grep -lzx "quorumlog[.]node" /proc/[0-9]*/cmdline | cut -d/ -f3)'
    installed.run(f"kubectl exec quorumlog-2 -- sh -c '{freeze}'")
    eventually(lambda: before[2] not in uids(installed), "the node is killed", 240)
