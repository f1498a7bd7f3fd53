"""Hosts: machines with systemd and sshd, as containers of Debian on one network, and one to type commands on.

They find the project's dependencies in a directory of wheels, and nothing else of this checkout. systemd
needs the control groups of the machine that the containers run on, and the right to mount.
"""

from __future__ import annotations

import subprocess
import sys
import uuid
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Final

import docker
from docker.models.containers import Container
from docker.types import EndpointConfig

from tests.support.waiting import eventually

_TAG: Final = "quorumlog-hosts:bookworm"
_DOCKERFILE: Final = r"""
FROM quorumlog-base:bookworm
ENV DEBIAN_FRONTEND=noninteractive
RUN apt-get update -qq \
    && apt-get install -y -qq --no-install-recommends \
        openssh-server python3-venv systemd systemd-sysv >/dev/null \
    && ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519 \
    && cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys \
    && printf 'StrictHostKeyChecking no\nLogLevel ERROR\n' >/root/.ssh/config \
    && printf '[global]\nno-index = true\nfind-links = /wheels\n' >/etc/pip.conf
STOPSIGNAL SIGRTMIN+3
CMD ["/sbin/init"]
"""


class Hosts:
    """Some hosts, known as `<name>.example`, and one more, `admin`, whose root may log in to each."""

    def __init__(self, engine: docker.DockerClient, names: Sequence[str], wheels: Path) -> None:
        """`wheels` has all that the project needs: see `make_wheels`."""
        self.project = f"quorumlog-test-{uuid.uuid4().hex[:8]}"
        self._engine = engine
        self._names = (*names, "admin")
        self._wheels = wheels
        self.containers: dict[str, Container] = {}

    def __enter__(self) -> Hosts:
        build = ["docker", "build", "--quiet", "--network", "host", "--tag", _TAG, "-"]
        subprocess.run(build, input=_DOCKERFILE.encode(), check=True, capture_output=True)
        self._network = self._engine.networks.create(self.project)
        for name in self._names:
            endpoint = EndpointConfig(self._engine.api._version, aliases=[f"{name}.example"])
            self.containers[name] = self._engine.containers.run(
                _TAG,
                name=f"{self.project}-{name}",
                hostname=name,
                detach=True,
                network=self.project,
                networking_config={self.project: endpoint},
                cap_add=["SYS_ADMIN"],
                security_opt=["seccomp=unconfined", "apparmor=unconfined"],
                cgroupns="host",
                tmpfs={"/run": "", "/run/lock": ""},
                volumes={
                    "/sys/fs/cgroup": {"bind": "/sys/fs/cgroup", "mode": "rw"},
                    str(self._wheels): {"bind": "/wheels", "mode": "ro"},
                },
            )
        for name, container in self.containers.items():
            eventually(lambda: _runs_sshd(container), f"{name} has started", 60)  # noqa: B023
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for container in self.containers.values():
            container.remove(force=True, v=True)
        self._network.remove()

    def run(self, script: str, name: str = "admin") -> tuple[int, str]:
        """Run a script as root in its home; return exit code and output."""
        code, output = self.containers[name].exec_run(["bash", "-c", script], workdir="/root")
        return code, output.decode(errors="replace")

    def logs(self) -> str:
        """The end of the journal of each host."""
        journal = "journalctl --no-pager --lines 60 --unit 'quorumlog@*'"
        return "\n".join(f"--- {name} ---\n{self.run(journal, name)[1]}" for name in self._names)


def make_wheels(directory: Path, project: Path) -> None:
    """Fill a directory with the wheels that a node needs. Like PyPI, it does not have the project itself."""
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--wheel-dir", str(directory)]
    subprocess.run([*command, f"{project}[server,cli]"], check=True)
    (directory / project.name).unlink()


def _runs_sshd(container: Container) -> bool:
    return bool(container.exec_run(["systemctl", "is-active", "--quiet", "ssh"]).exit_code == 0)
