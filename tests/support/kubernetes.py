"""Kubernetes: a real one, with this machine as its only host; kubernetes.sh starts it. Needs root."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Final

from tests.support.waiting import UNIT_S, eventually

_SCRIPT: Final = Path(__file__).with_suffix(".sh")
_PAUSE: Final = b'FROM quorumlog-base:bookworm\nCMD ["sleep", "infinity"]\n'
_VOLUMES: Final = 8
# No driver expands these volumes, but the API server lets their claims grow.
_CLASS: Final = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
---
"""
_VOLUME: Final = """
apiVersion: v1
kind: PersistentVolume
metadata: {{name: v{number}}}
spec:
  capacity: {{storage: 20Gi}}
  accessModes: [ReadWriteOnce]
  storageClassName: local
  local: {{path: {path}}}
  nodeAffinity:
    required: {{nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/os, operator: Exists}}]}}]}}
---
"""


class Kubernetes:
    """See the module. It has the images given, and some volumes."""

    def __init__(self, directory: Path, images: Sequence[str]) -> None:
        self._directory = directory
        self._images = images
        self._process: subprocess.Popen[bytes]

    def __enter__(self) -> Kubernetes:
        directory = self._directory
        subprocess.run(["docker", "build", "-q", "-t", "pause:test", "-"], input=_PAUSE, check=True)
        archive = str(directory / "images.tar")
        subprocess.run(["docker", "save", "-o", archive, "pause:test", *self._images], check=True)
        namespaces = ["--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
        with (directory / "start.log").open("wb") as log:
            self._process = subprocess.Popen(
                ["unshare", *namespaces, str(_SCRIPT), str(directory)], stdout=log, stderr=log
            )
        try:
            self._add_volumes()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def _add_volumes(self) -> None:
        directory = self._directory
        eventually(lambda: " Ready " in self._try("kubectl get nodes")[1], "the host is ready", 120)
        volumes = directory / "volumes.yaml"
        paths = [directory / "volumes" / str(number) for number in range(_VOLUMES)]
        for path in paths:
            path.mkdir(parents=True)
        volumes.write_text(
            _CLASS + "".join(_VOLUME.format(number=n, path=path) for n, path in enumerate(paths))
        )
        self.run(f"kubectl apply -f {volumes}")

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.kill()  # and with it, all in its namespaces
        self._process.wait()
        subprocess.run(["docker", "rmi", "--force", "pause:test"], check=False, capture_output=True)
        groups = ["find", "/sys/fs/cgroup", "-depth", "-type", "d", "-path", "*/k8s.io*"]
        eventually(
            lambda: (
                subprocess.run([*groups, "-exec", "rmdir", "{}", "+"], capture_output=True).returncode == 0
            ),
            "the control groups are gone",
        )

    def run(self, script: str) -> str:
        """Run a script of bash where kubectl and helm speak to it; return its output."""
        code, output = self._try(script)
        assert code == 0, f"{script}\nended with {code}\n{output}"
        return output

    def succeeds(self, script: str) -> bool:
        """Run a script like `run`, and return whether it has succeeded."""
        return self._try(script)[0] == 0

    def logs(self) -> str:
        """What it says of the pods, and the end of each program's log: what a failing test shows."""
        _, pods = self._try(
            "kubectl get pods -o wide; kubectl get events | tail -20; "
            "kubectl logs -l app.kubernetes.io/name --prefix"
        )
        files = sorted(self._directory.glob("*.log"))
        return pods + "\n".join(f"--- {each.name} ---\n{each.read_text()[-1500:]}" for each in files)

    def _try(self, script: str) -> tuple[int, str]:
        parent = self._process.pid
        inside = Path(f"/proc/{parent}/task/{parent}/children").read_text().split()
        if not inside:
            return 1, "it has not started, or has ended"
        enter = ["nsenter", f"--target={inside[0]}", "--mount", "--net", "--pid"]
        done = subprocess.run(
            [*enter, "timeout", str(300 * UNIT_S), "bash", "-ec", script],
            env={**os.environ, "KUBECONFIG": str(self._directory / "config")},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        return done.returncode, done.stdout
