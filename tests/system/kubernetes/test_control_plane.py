"""deploy/kubernetes and its page, with the real API server, controllers and kubectl; no pod runs."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.control_plane import PROGRAMS, ControlPlane
from tests.support.docs.pages import TOP
from tests.support.docs.shell import Command, Shell
from tests.support.pods import page_section
from tests.support.programs import found
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import eventually

KUBERNETES = TOP / "deploy" / "kubernetes"

# No pod runs: what would ask one says yes.
_KUBECTL = """#!/bin/sh
case "$1 $2" in
    exec*|"rollout status") exit 0 ;;
esac
exec {kubectl} "$@"
"""


@pytest.fixture
def plane(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[ControlPlane]:
    """An API server whose default namespace takes no pod with more rights than it needs."""
    for program in PROGRAMS:
        found(program)
    with ControlPlane(tmp_path) as plane:
        request.node.stash[SHOWN_ON_FAILURE] = [plane]
        plane.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        yield plane


def names(*numbers: int) -> set[str]:
    return {f"quorumlog-{number}" for number in numbers}


def test_kubernetes_takes_the_manifests_and_the_commands_of_the_page(
    plane: ControlPlane, tmp_path: Path
) -> None:
    programs = tmp_path / "programs"
    programs.mkdir()
    (programs / "kubectl").write_text(_KUBECTL.format(kubectl=shutil.which("kubectl")))
    (programs / "kubectl").chmod(0o755)
    environment = {**plane.environment, "PATH": f"{programs}:{plane.environment['PATH']}"}
    with Shell(tmp_path / "page", environment) as shell:
        (shell.directory / "deploy").symlink_to(TOP / "deploy")

        def run(heading: str) -> None:
            block = page_section(heading)
            shell.run(Command(block.line, block.text, None), block.where)

        run("Start")
        eventually(lambda: plane.objects("pods").keys() == names(0, 1, 2), "three pods", 60)
        run("Restart and update")
        eventually(lambda: "restartedAt" in str(plane.objects("pods").get("quorumlog-2")), "a new pod", 60)
        run("From three nodes to five")
        eventually(lambda: plane.objects("pods").keys() == names(0, 1, 2, 3, 4), "five pods", 60)
        run("From five to three")
        eventually(lambda: plane.objects("pods").keys() == names(0, 1, 2), "three pods", 60)
        claims = plane.objects("persistentvolumeclaims")
        assert claims.keys() == {f"data-{pod}" for pod in names(0, 1, 2)}
        run("A volume is lost")

        def is_replaced() -> bool:
            claim = plane.objects("persistentvolumeclaims").get("data-quorumlog-2")
            old = claims["data-quorumlog-2"]["metadata"]["uid"]
            is_new = claim is not None and claim["metadata"]["uid"] != old
            return is_new and "quorumlog-2" in plane.objects("pods")

        eventually(is_replaced, "the pod has a new claim", 60)

    # The kinds of cert-manager are missing here.
    for file in ("statefulset.yaml", "services.yaml"):
        plane.kubectl("apply", "--dry-run=server", "--validate=strict", "-f", str(KUBERNETES / "tls" / file))
