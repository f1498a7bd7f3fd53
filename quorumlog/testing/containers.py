"""The containers of one compose project, through the Docker engine's API. No other container is touched."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final

import docker
from docker.context import ContextAPI

from quorumlog.local.process import UnknownNode
from quorumlog.testing.base import LOG_LINES

PROJECT_LABEL: Final = "com.docker.compose.project"
_PUBLISHED_LABEL: Final = "quorumlog.testing.published"  # see compose.proxied.yaml
_SERVICE_LABEL: Final = "com.docker.compose.service"
_ONE_OFF_LABEL: Final = "com.docker.compose.oneoff"  # on all containers that compose creates, and on no image
_HELPER_LABEL: Final = "quorumlog.testing.helper"  # names the project of a container that sets routes
# Sets the blackhole routes of a container to its arguments. It uses netlink, because the image has no `ip`.
# The routes are recognized by their metric, so those of a test run that was killed are removed too.
_ROUTES: Final = """
import socket, struct, sys
NEW_ROUTE, DELETE_ROUTE, BLACKHOLE, METRIC = 24, 25, 6, 9650
rows = [line.split() for line in open("/proc/net/route")][1:]
old = {struct.pack("=I", int(row[1], 16)) for row in rows if int(row[6]) == METRIC}
new = set(map(socket.inet_aton, sys.argv[1:]))
link = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)
for address in old ^ new:
    kind, flags = (NEW_ROUTE, 0x405) if address in new else (DELETE_ROUTE, 0x5)
    route = struct.pack("=8BI", socket.AF_INET, 32, 0, 0, 254, 4, 0, BLACKHOLE, 0)
    route += struct.pack("=HH4sHHI", 8, 1, address, 8, 6, METRIC)
    link.send(struct.pack("=IHHII", 16 + len(route), kind, flags, 0, 0) + route)
    if error := struct.unpack_from("=i", link.recv(4096), 16)[0]:
        sys.exit(f"errno {-error}")
"""


class ComposeError(RuntimeError):
    """Docker, compose, the image or the project is missing or has failed. The message says what to do."""


def connect_to_engine() -> Any:
    """Return a client of the engine that the `docker` command uses. Raises ComposeError."""
    try:
        environment = dict(os.environ)
        if "DOCKER_HOST" not in environment and (
            context := ContextAPI.get_context(os.getenv("DOCKER_CONTEXT"))
        ):
            environment["DOCKER_HOST"] = context.Host
        engine = docker.from_env(environment=environment)
        engine.ping()
    except docker.errors.DockerException as error:
        raise ComposeError(f"no Docker engine responds; start one, or set DOCKER_HOST: {error}") from None
    return engine


def remove_project(engine: Any, project: str) -> bool:
    """Remove a project's containers, volumes and networks. Return whether the engine has removed them all.

    A volume or network with a `name` of its own stays, because other projects may use it by now.
    """
    label = f"{PROJECT_LABEL}={project}"
    try:
        for labels in ([f"{_HELPER_LABEL}={project}"], [label, _ONE_OFF_LABEL]):
            for container in _containers_with(engine, labels):
                container.remove(v=True, force=True)
        for kind in (engine.volumes, engine.networks):
            for each in kind.list(filters={"label": label}):
                if each.name.startswith(f"{project}_"):
                    each.remove()
    except docker.errors.APIError:  # for example, someone else's container uses the network
        return False
    return True


def _containers_with(engine: Any, labels: list[str]) -> list[Any]:
    return list(engine.containers.list(all=True, filters={"label": labels}, ignore_removed=True))


def _services_of(project: str) -> list[str]:
    return [f"{PROJECT_LABEL}={project}", f"{_ONE_OFF_LABEL}=False"]


class NodeContainer:
    """One node's container, or the one that has replaced it. Its state is that of the last `refresh()`."""

    def __init__(self, container: Any) -> None:
        self._follow(container)
        self.service: str = container.labels[_SERVICE_LABEL]
        self._project: str = container.labels[PROJECT_LABEL]
        self.is_stopped = not self.is_running  # on purpose
        # Routes last until the container stops. At first they are unknown: a killed run may have left some.
        self._dropped: list[str] | None = None
        self._dropped_since = self._started_at

    def _follow(self, container: Any) -> None:
        self.container = container
        # A name without "=" is one that the compose file lists, but that is not set.
        self.variables = dict(each.split("=", 1) for each in container.attrs["Config"]["Env"] if "=" in each)
        self.node_id: str = self.variables.get("QUORUMLOG_NODE_ID", "")
        external = self.variables.get("QUORUMLOG_CLIENT__EXTERNAL", "")
        self.client_address: str = container.labels.get(_PUBLISHED_LABEL, external)

    def refresh(self) -> None:
        """Read the state of the service's current container. Raises ComposeError if it has none."""
        started_at = self._started_at
        try:
            self.container.reload()
        except docker.errors.NotFound:
            self._follow(self._newest())
        else:
            if not self.is_running:  # compose may remove the old container after it has started the new one
                self._follow(self._newest())
        if self.is_running and self._started_at != started_at:
            self.is_stopped = False

    def _newest(self) -> Any:
        labels = [*_services_of(self._project), f"{_SERVICE_LABEL}={self.service}"]
        if found := _containers_with(self.container.client, labels):
            return found[0]  # the engine lists the newest first
        raise ComposeError(
            f"{self.node_id} has no container: run `docker compose up --detach {self.service}`"
        )

    @property
    def _started_at(self) -> str:
        return str(self.container.attrs["State"]["StartedAt"])

    @property
    def is_running(self) -> bool:
        """Whether its process exists, paused or not."""
        return bool(self.container.attrs["State"]["Running"])

    @property
    def is_paused(self) -> bool:
        """Whether it is frozen."""
        return bool(self.container.attrs["State"]["Paused"])

    @property
    def ips(self) -> list[str]:
        """Its addresses in its networks; none while it is stopped."""
        networks = self.container.attrs["NetworkSettings"]["Networks"].values()
        return [each["IPAddress"] for each in networks if each["IPAddress"]]

    def check(self) -> None:
        """Raise ComposeError if the node has exited unexpectedly."""
        self.refresh()
        if not self.is_stopped and (not self.is_running or self.container.attrs["State"]["Restarting"]):
            raise ComposeError(f"{self.node_id} has exited; its log:\n{self.log()}")

    def log(self) -> str:
        """Return the end of its log."""
        try:
            self.refresh()
        except ComposeError as error:
            return str(error)
        return str(self.container.logs(tail=LOG_LINES).decode(errors="replace"))

    @contextmanager
    def held(self) -> Iterator[None]:
        """Freeze the container during the block, if the engine can."""
        with ExitStack() as stack:
            with suppress(docker.errors.APIError):  # it has exited, or the engine has no freezer
                self.container.pause()
                stack.callback(self.container.unpause)
            yield

    def assume_no_routes(self) -> None:
        """Note that the container is new, which saves a call of the helper."""
        self._dropped = []

    def drop_packets_to(self, ips: Sequence[str]) -> None:
        """Make it drop all packets to these addresses, and to no others. Raises ComposeError.

        A short-lived container of the same image does that, so the node itself needs no capability.
        """
        if self._dropped_since != self._started_at:
            self._dropped, self._dropped_since = [], self._started_at
        if self._dropped != list(ips):
            self._dropped = None  # the helper may fail halfway
            self._set_routes(ips)
            self._dropped = list(ips)

    def _set_routes(self, ips: Sequence[str]) -> None:
        helper = self.container.client.containers.create(
            self.container.attrs["Image"],
            entrypoint=["python3", "-I", "-S", "-c", _ROUTES, *ips],
            network_mode=f"container:{self.container.id}",
            labels={_HELPER_LABEL: self._project},
            user="0",
            cap_drop=["ALL"],
            cap_add=["NET_ADMIN"],
        )
        try:
            helper.start()
            problem = helper.logs().decode(errors="replace") if helper.wait()["StatusCode"] else None
        except docker.errors.APIError as error:
            problem = str(error)
        finally:
            helper.remove(v=True, force=True)
        if problem is not None:
            raise ComposeError(
                f"cannot change the routes of {self.node_id}, which needs NET_ADMIN: {problem}"
            )


class NodeContainers:
    """The nodes of a project: its services that set QUORUMLOG_NODE_ID."""

    tls: Final = None

    def __init__(self, containers: Sequence[Any] = ()) -> None:
        nodes = sorted(map(NodeContainer, containers), key=lambda each: each.node_id)
        self._nodes = {each.node_id: each for each in nodes if each.node_id}

    @classmethod
    def of(cls, engine: Any, project: str) -> NodeContainers:
        """Find a project's nodes, running or not. Raises ComposeError."""
        nodes = cls(_containers_with(engine, _services_of(project)))
        if not nodes:
            raise ComposeError(
                f"the compose project {project!r} has no quorumlog node; see `docker compose ls`"
            )
        for node in nodes:
            if not node.client_address or any(name.startswith("QUORUMLOG_TLS__") for name in node.variables):
                raise ComposeError(
                    f"{node.node_id} must set QUORUMLOG_CLIENT__EXTERNAL, and must not use TLS"
                )
        return nodes

    @property
    def servers(self) -> list[str]:
        """The published client addresses."""
        return [node.client_address for node in self]

    def __iter__(self) -> Iterator[NodeContainer]:
        return iter(self._nodes.values())

    def __len__(self) -> int:
        return len(self._nodes)

    def __getitem__(self, node_id: str) -> NodeContainer:
        if node_id not in self._nodes:
            raise UnknownNode([node_id], self._nodes)
        return self._nodes[node_id]
