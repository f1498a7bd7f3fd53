"""Pods: the StatefulSet of deploy/kubernetes, played with containers on the Docker engine.

Containers get what the manifest says: environment, user, read-only root, volumes, names in the DNS, probes,
the command before a stop and the time for it. A pod that is replaced keeps its name and volume, and never its
address. `kubectl` takes the commands that docs/operate/kubernetes.md shows.

Left out: scheduling, restarts of containers that end, services' own addresses, and everything that Kubernetes
does to more than one cluster.
"""

from __future__ import annotations

import re
import shlex
import ssl
import uuid
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_network
from pathlib import Path
from types import TracebackType
from typing import Any, Final

import docker
import yaml
from docker.models.containers import Container
from docker.models.networks import Network
from docker.types import EndpointConfig, IPAMConfig, IPAMPool

from tests.support.csi_driver import CsiDriver
from tests.support.docs.pages import DOCS, Block, blocks
from tests.support.nodes import free_ports
from tests.support.observer import Observer
from tests.support.replica import Replica
from tests.support.waiting import eventually
from tests.support.web import fetch

MANIFEST: Final = (
    Path(__file__).resolve().parents[2] / "deploy" / "kubernetes" / "insecure" / "statefulset.yaml"
)
PAGE: Final = DOCS / "operate" / "kubernetes.md"
NAMESPACE: Final = "default"
PODS_MAX: Final = 5
_VARIABLE: Final = re.compile(r"\$\((\w+)\)")


class CommandFailed(AssertionError):
    """A command in a pod ended with an error; the message holds what it printed."""


class Pods:
    """One StatefulSet; leaving the block removes its containers, network and volumes."""

    def __init__(
        self,
        engine: docker.DockerClient,
        image: str,
        manifest: Path = MANIFEST,
        certificates: CsiDriver | None = None,
    ) -> None:
        """`certificates` are for a manifest with TLS."""
        self._certificates = certificates
        self.project = f"quorumlog-test-{uuid.uuid4().hex[:8]}"
        self._engine = engine
        self._image = image
        self._set = yaml.safe_load(manifest.read_text())
        self._pod = self._set["spec"]["template"]["spec"]
        self._container = self._pod["containers"][0]
        ports = free_ports(2 * PODS_MAX)
        self.name: str = self._set["metadata"]["name"]
        self._client_ports = {f"{self.name}-{number}": ports[2 * number] for number in range(PODS_MAX)}
        self._http_ports = {f"{self.name}-{number}": ports[2 * number + 1] for number in range(PODS_MAX)}
        self.servers = {pod: f"127.0.0.1:{port}" for pod, port in self._client_ports.items()}
        self._observer = Observer(self.servers)
        self._running: dict[str, Container] = {}
        self.farewells: dict[str, str] = {}  # what the command before its last stop printed, by pod
        self._doomed: set[str] = set()  # pods whose volumes go with them
        self._network: Network
        self._free_addresses: Any

    def __enter__(self) -> Pods:
        # An address can be chosen only in a subnet that was given: take the one that the engine would.
        found = self._engine.networks.create(self.project)
        subnet = self._engine.networks.get(found.id).attrs["IPAM"]["Config"][0]["Subnet"]
        found.remove()
        pool = IPAMConfig(pool_configs=[IPAMPool(subnet=subnet)])
        self._network = self._engine.networks.create(self.project, ipam=pool)
        self._free_addresses = iter(list(ip_network(subnet).hosts())[9:])
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._observer.close()
        for container in list(self._running.values()):  # a deletion may end meanwhile
            container.remove(force=True)
        self._network.remove()
        for volume in self._engine.volumes.list(filters={"name": self.project}):
            volume.remove()

    # The controller's part.

    @property
    def names(self) -> list[str]:
        """The pods that there are."""
        return sorted(self._running)

    def start(self, *pods: str) -> None:
        """Start pods, all at once, as `podManagementPolicy: Parallel` has it."""
        assert self._set["spec"]["podManagementPolicy"] == "Parallel"
        _at_once(self._start, pods)

    def scale(self, replicas: int) -> None:
        """Start or delete the last pods; volumes stay."""
        wanted = [f"{self.name}-{number}" for number in range(replicas)]
        _at_once(self.end, [pod for pod in self.names if pod not in wanted])
        self.start(*(pod for pod in wanted if pod not in self._running))

    def replace(self, pod: str) -> int:
        """Delete a pod, and start it again elsewhere; return the exit code of the old one."""
        code = self.end(pod)
        self.start(pod)
        return code

    def end(self, pod: str) -> int:
        """Delete a pod as Kubernetes does: the command before its stop, SIGTERM, SIGKILL when time is up."""
        container = self._running[pod]
        before = container.exec_run(self._container["lifecycle"]["preStop"]["exec"]["command"])
        self.farewells[pod] = before.output.decode(errors="replace")
        container.stop(timeout=self._pod["terminationGracePeriodSeconds"])
        container.reload()
        code = int(container.attrs["State"]["ExitCode"])
        del self._running[pod]
        container.remove()
        if pod in self._doomed:
            self._doomed.remove(pod)
            self.lose_volume(pod)
        return code

    def crash(self, pod: str) -> None:
        """A pod's host is gone, but its volume remains."""
        self._running.pop(pod).remove(force=True)

    def lose(self, pod: str) -> None:
        """A pod's host is gone, and its volume with it."""
        self.crash(pod)
        self.lose_volume(pod)

    def lose_volume(self, pod: str) -> None:
        """The volume of a pod that does not run is gone."""
        self._engine.volumes.get(f"{self.project}-data-{pod}").remove()

    def _start(self, pod: str) -> None:
        limits, privileges = self._container["resources"]["limits"], self._container["securityContext"]
        user = self._pod["securityContext"]
        mounts = {mount["name"]: mount["mountPath"] for mount in self._container["volumeMounts"]}
        claims = [claim["metadata"]["name"] for claim in self._set["spec"]["volumeClaimTemplates"]]
        scratch = [volume["name"] for volume in self._pod["volumes"] if "emptyDir" in volume]
        service = self._set["spec"]["serviceName"]
        names = [f"{pod}.{service}", service, self.name]
        endpoint = EndpointConfig(
            self._engine.api._version,
            aliases=[*names, *(f"{name}.{NAMESPACE}.svc" for name in names)],
            ipv4_address=str(next(self._free_addresses)),
        )
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        volumes = {f"{self.project}-{claim}-{pod}": {"bind": mounts[claim]} for claim in claims}
        for volume in self._pod["volumes"]:
            if "csi" in volume:
                assert self._certificates is not None
                attributes = volume["csi"]["volumeAttributes"]
                path = self._certificates.publish(volume["name"], attributes, pod, NAMESPACE)
                volumes[str(path)] = {"bind": mounts[volume["name"]], "mode": "ro"}
        self._running[pod] = self._engine.containers.run(
            self._image,
            name=f"{self.project}-{pod}",
            hostname=pod,
            detach=True,
            environment=environment_of(self._container, pod),
            network=self.project,
            networking_config={self.project: endpoint},
            ports={
                f"{ports['grpc']}/tcp": ("127.0.0.1", self._client_ports[pod]),
                f"{ports['http']}/tcp": ("127.0.0.1", self._http_ports[pod]),
            },
            volumes=volumes,
            tmpfs={mounts[name]: "" for name in scratch},
            user=f"{user['runAsUser']}:{user['runAsGroup']}",
            read_only=privileges["readOnlyRootFilesystem"],
            cap_drop=privileges["capabilities"]["drop"],
            security_opt=[] if privileges["allowPrivilegeEscalation"] else ["no-new-privileges"],
            mem_limit=limits["memory"].removesuffix("i"),
        )

    # The kubelet's part.

    def passes(self, probe: str, pod: str) -> bool:
        """Ask a pod as its `readinessProbe`, or another, does."""
        request = self._container[probe]["httpGet"]
        assert request["port"] == "http"
        trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the kubelet does not check certificates
        trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
        tls = trusting if request.get("scheme") == "HTTPS" else None
        try:
            answer = fetch(f"127.0.0.1:{self._http_ports[pod]}", request["path"], tls=tls)
        except OSError:
            return False
        return 200 <= answer.status < 400

    def wait_until_ready(self, *pods: str, units: float = 60) -> None:
        """Wait until these pods are ready; without any, all that run."""
        names = pods or self.names
        eventually(
            lambda: all(self.passes("readinessProbe", pod) for pod in names), f"{names} are ready", units
        )

    # People's part.

    def run(self, pod: str, *command: str) -> str:
        """Run a command in a pod's container; return what it printed. Raises CommandFailed."""
        code, output = self._running[pod].exec_run(list(command))
        printed: str = output.decode(errors="replace")
        if code != 0:
            raise CommandFailed(f"{pod}: {shlex.join(command)} ended with {code}\n{printed}")
        return printed

    def kubectl(self, words: Sequence[str]) -> str:
        """Do what a `kubectl` command of the docs asks for; return what the command in a pod printed."""
        target = f"statefulset/{self.name}"
        match words:
            case ["exec", pod, "--", *command]:
                return self.run(pod, *command)
            case ["apply", "-k", "deploy/kubernetes/insecure"]:
                self.scale(self._set["spec"]["replicas"])
            case ["rollout", "restart", each] if each == target:
                for pod in reversed(self.names):
                    self.replace(pod)
                    self.wait_until_ready(pod)
            case ["rollout", "status", each, "--timeout", _] if each == target:
                self.wait_until_ready()
            case ["scale", each, "--replicas", count] if each == target:
                self.scale(int(count))
            case ["delete", "pvc", claim, "--wait=false", "--ignore-not-found"]:  # with its pod
                self._doomed.add(claim.removeprefix("data-"))
            case ["delete", "pvc", *claims]:
                for claim in claims:
                    self.lose_volume(claim.removeprefix("data-"))
            case ["delete", "pod", pod]:
                self.replace(pod)
            case _:
                raise ValueError(f"{shlex.join(words)}: this is not played here")
        return ""

    def replica(self, pod: str) -> Replica:
        """Stubs to this node, through a port on loopback."""
        return self._observer.replica(pod)

    def wait_for_leader(self, among: Iterable[str] = (), units: float = 30) -> str:
        """Return the node that leads and that all of `among` (or all pods) follow."""
        return self._observer.wait_for_leader(among or self.names, units)

    def log(self, pod: str) -> str:
        """What a pod has printed since it started."""
        text: str = self._running[pod].logs().decode(errors="replace")
        return text

    def logs(self) -> str:
        """The end of every pod's log: what a failing test shows."""
        return "\n".join(f"--- {pod} ---\n{self.log(pod)[-6000:]}" for pod in self.names)


def page_section(heading: str, number: int = 0, language: str = "sh") -> Block:
    """Return the first commands below a heading of the page, or a later block."""
    begin = PAGE.read_text().splitlines().index(f"## {heading}") + 1
    return [block for block in blocks(PAGE) if block.line > begin and block.language == language][number]


def environment_of(container: Mapping[str, Any], pod: str) -> dict[str, str]:
    """Return the variables of a pod's container, with `$(NAME)` for those before."""
    fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
    variables: dict[str, str] = {}
    for each in container["env"]:
        if "value" in each:
            value = _VARIABLE.sub(lambda match: variables.get(match[1], match[0]), each["value"])
        else:
            value = fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[each["name"]] = value
    return variables


def _at_once(work: Callable[[str], object], pods: Iterable[str]) -> None:
    names = list(pods)
    if names:
        with ThreadPoolExecutor(len(names)) as executor:
            list(executor.map(work, names))
