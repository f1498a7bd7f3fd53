"""The chart and docs/operate/kubernetes.md on a real Kubernetes of one host."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.control_plane import PROGRAMS
from tests.support.docs.pages import TOP
from tests.support.kubernetes import Kubernetes
from tests.support.pods import page_section
from tests.support.programs import found
from tests.support.reports import SHOWN_ON_FAILURE

pytestmark = [
    pytest.mark.timeout(1200),
    pytest.mark.long,
]

READY = (
    "kubectl wait statefulset/quorumlog --timeout 180s --for "
    '"jsonpath={.status.availableReplicas}='
    "$(kubectl get statefulset/quorumlog -o 'jsonpath={.spec.replicas}')\""
)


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


def test_the_chart_and_the_page_do_what_they_say(kubernetes: Kubernetes, image: str) -> None:
    chart = TOP / "deploy" / "kubernetes" / "chart"
    values = f"insecurePlaintext=true,image={image},shareHosts=true,resources.requests.cpu=50m"
    kubernetes.run(f"helm install quorumlog {chart} --set {values} && {READY}")
    # By the service's name, from a pod.
    command = "kubectl exec quorumlog-0 -- quorumlog {} --servers quorumlog:9650"
    kubernetes.run(command.format("topic create orders"))
    kubernetes.run(command.format("produce orders espresso"))
    for heading in (
        "Restart and update",
        "From three nodes to five",
        "From five to three",
        "A volume is lost",
    ):
        kubernetes.run(f"{page_section(heading).text}\n{READY}")
    assert "3 voters" in kubernetes.run("kubectl exec quorumlog-2 -- quorumlog cluster members")
    assert "espresso" in kubernetes.run(command.format("consume orders --exit"))
