"""ComposeCluster: the containers of a compose project, with process and network faults."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Literal, NoReturn, Self

from quorumlog.local.addresses import free_ports
from quorumlog.local.observer import SETTLED_S
from quorumlog.local.process import STOP_TIMEOUT_S
from quorumlog.proto.extras import require
from quorumlog.testing.base import Cluster, UnsupportedFault
from quorumlog.testing.lease import Lease, new_project_name
from quorumlog.testing.proxy import ClientProxy, Port

require("docker", "testing on containers")

from quorumlog.testing.containers import (  # noqa: E402
    ComposeError,
    NodeContainers,
    connect_to_engine,
    remove_project,
)

__all__ = ["ComposeCluster", "ComposeError", "UnsupportedFault"]

COMPOSE_FILE: Final = Path(__file__).with_name("compose.yaml")
_PROXIED_FILE: Final = COMPOSE_FILE.with_name("compose.proxied.yaml")
_NO_VARIABLES_FILE: Final = COMPOSE_FILE.with_name("empty.env")
# The variables of the compose file for each published port, without the node's id.
_PORT_VARIABLES: Final[dict[Port, str]] = {
    "client": "QUORUMLOG_PORT",
    "wire": "QUORUMLOG_WIRE_PORT",
    "http": "QUORUMLOG_HTTP_PORT",
    "kafka": "QUORUMLOG_KAFKA_PORT",
}
_COMMAND_S: Final = 180.0
# Node settings in the developer's shell are meant for other nodes, except the two for records over HTTP.
_NOT_INHERITED: Final = re.compile(
    r"QUORUMLOG_(?!HTTP__(RECORDS|HOSTS)$)(PEERS$|INSECURE_PLAINTEXT$|[A-Z]+__)"
)


def _unsupported(name: str) -> Callable[..., NoReturn]:
    def refuse(self: object, *arguments: object, **named: object) -> NoReturn:
        raise UnsupportedFault(f"{name}() is not supported on containers; run this test on local processes")

    return refuse


def _put_behind_proxy(variables: dict[str, str]) -> ClientProxy:
    """Return a proxy before the published ports, and add its addresses to the compose variables."""
    targets = {
        (name, port): f"127.0.0.1:{variables[f'{variable}_{name.upper()}']}"
        for name in ("n1", "n2", "n3")
        for port, variable in _PORT_VARIABLES.items()
    }
    proxy = ClientProxy(targets)
    for name, port in targets:
        variables[f"QUORUMLOG_{port}_PROXY_{name}".upper()] = proxy.address(name, port)
    return proxy


def compose_command() -> list[str] | None:
    """Return `docker compose` or `docker-compose`, whichever is installed."""
    if shutil.which("docker"):
        probe = subprocess.run(["docker", "compose", "version"], capture_output=True, check=False)
        if probe.returncode == 0:
            return ["docker", "compose"]
    return ["docker-compose"] if shutil.which("docker-compose") else None


class ComposeCluster(Cluster):
    """A cluster of containers, with the clients, topics and waits of LocalCluster. Use it in a `with` block.

    - Without `project`, it starts the shipped compose file under a new project name, on free ports, and at
      the end removes it with its volumes. `image` must exist; the default is the one that compose builds.
      `overrides` are more compose files, and `variables` more variables for them. Their relative paths are
      relative to the first of these files, and no `.env` is read.
    - If a run is killed, the same user's next run on that host removes its project.
    - With `project`, it uses that existing project. At the end, all its nodes run again, without faults, and
      the topics of topic() are deleted.
    - With `proxied`, all addresses for programs on the host are those of a proxy, which cut_clients(),
      slow_clients() and lose_responses() need.
    - Other faults than those, kill, stop, pause, isolate and partition raise UnsupportedFault.
    - It raises ComposeError if the engine, compose, the image or the project is missing.
    """

    _nodes: NodeContainers

    def __init__(
        self,
        project: str | None = None,
        *,
        image: str | None = None,
        overrides: Iterable[Path | str] = (),
        variables: Mapping[str, str] | None = None,
        proxied: bool = False,
    ) -> None:
        files = [Path(each).absolute() for each in overrides]
        self._files = [COMPOSE_FILE, *files, *([_PROXIED_FILE] if proxied else [])]
        if project is not None and (image or variables or len(self._files) > 1):
            raise ValueError("an existing project takes no image, overrides, variables or proxy")
        self.project = new_project_name() if project is None else project
        self._is_own = project is None
        text = COMPOSE_FILE.read_text()
        names = sorted(set(re.findall(r"\$\{(\w+PORT_N\d)", text)))
        image = image or os.getenv("QUORUMLOG_IMAGE") or re.findall(r"QUORUMLOG_IMAGE:-([^}]+)", text)[0]
        self._variables = dict(zip(names, map(str, free_ports(len(names))), strict=True))
        self._variables |= {"QUORUMLOG_IMAGE": image, **(variables or {})}
        self._proxy = _put_behind_proxy(self._variables) if proxied else None
        self._images: dict[str, str] = {}  # by node id, after recreate()
        self._nodes = NodeContainers()
        self._command: list[str] = []
        self._engine: Any = None
        self._lease = Lease(self.project)
        self._routing = threading.RLock()  # a test may inject faults from several threads
        self._ending = ExitStack()
        super().__init__()

    def __enter__(self) -> Self:
        try:
            self._engine = connect_to_engine()
            self._ending.callback(self._engine.close)
            if self._proxy is not None:
                self._thread.run(self._proxy.open())
            if self._is_own:
                self._up()
            else:
                self._ending.callback(Lease.share(self.project).release)
            self._nodes = NodeContainers.of(self._engine, self.project)
            if self._is_own:
                for node in self._nodes:
                    node.assume_no_routes()
            self._repair()
            if self._is_own:
                self._thread.run(self._observing().formed())
        except BaseException:
            self._end()
            raise
        return self

    def _own_address(self, node_id: str, port: Literal["http", "kafka"]) -> str:
        advertised = self._nodes[node_id].variables.get(f"QUORUMLOG_{port.upper()}__ADVERTISED", "")
        return str(advertised.rpartition(",")[2])  # the last Kafka listener is the one for the host

    def container(self, node_id: str) -> Any:
        """Return one node's container, as an object of the `docker` package."""
        self._nodes[node_id].refresh()
        return self._nodes[node_id].container

    def _end_of_log(self, node_id: str) -> str:
        return self._nodes[node_id].log()

    def recreate(self, node_id: str, *, image: str | None = None) -> None:
        """Stop a node, have compose replace its container, and start it: one step of a rolling upgrade.

        The node keeps its volume, its addresses and its network faults, and runs `image` if that is given.
        On an existing project, this raises UnsupportedFault: run your own `docker compose up` instead.
        """
        service = self._nodes[node_id].service
        if not self._is_own:
            raise UnsupportedFault("recreate() lacks an existing project's files: run `docker compose up`")
        wanted = image or self._images.get(node_id, self._variables["QUORUMLOG_IMAGE"])
        self._require_image(wanted)
        self.stop(node_id)
        self._compose(
            "up", "--no-start", "--no-build", "--no-deps", "--force-recreate", service, image=wanted
        )
        self._images[node_id] = wanted
        self.start(node_id)
        if image and (running := self.container(node_id).attrs["Config"]["Image"]) != image:
            raise ComposeError(f"{node_id} still runs {running}: remove its `image` from the override files")

    # Faults.

    def kill(self, node_id: str) -> None:
        """Kill a node with SIGKILL, and wait until its container has stopped."""
        container = self._about_to_stop(node_id)
        if self._nodes[node_id].is_running:
            container.kill()
            container.wait(timeout=STOP_TIMEOUT_S)
        self._route()

    def stop(self, node_id: str) -> None:
        """Stop a node with SIGTERM, even a paused one, and wait. A leader transfers leadership first."""
        self.resume(node_id)
        self._about_to_stop(node_id).stop(timeout=int(STOP_TIMEOUT_S))
        self._route()

    def start(self, *node_ids: str) -> None:
        """Restart these nodes, or all, if they were killed or stopped, and wait. Network faults remain."""
        self._check_nodes(*node_ids)
        nodes = [self._nodes[each] for each in node_ids or self.node_ids]
        for node in nodes:
            node.refresh()
            if not node.is_running:
                node.container.start()
                if any(node.node_id in link for link in list(self._cut)):
                    with node.held():  # or it could reach its peers before the routes are set
                        self._route()
            node.is_stopped = False
        self._route()
        self._thread.run(self._responding([node.node_id for node in nodes if not node.is_paused]))

    def pause(self, node_id: str) -> None:
        """Freeze a node's container. Its connections stay open, but it does not respond."""
        container = self.container(node_id)
        if self._nodes[node_id].is_running and not self._nodes[node_id].is_paused:
            container.pause()

    def resume(self, node_id: str) -> None:
        """Resume a paused node."""
        container = self.container(node_id)
        if self._nodes[node_id].is_paused:
            container.unpause()
            self._route()

    def partition(self, *groups: Iterable[str]) -> None:
        """Partition the network: block all traffic between nodes of different groups until heal().

        Nodes that are in none of the groups form one more group. It clears earlier faults between nodes.
        Raises ValueError if a node is in two groups.
        """
        self._cut_only(self._links_between(groups))
        self._route()

    def isolate(self, node_id: str) -> None:
        """Cut a node off from its peers until heal(). Clients still reach it."""
        self._cut.update(self._links_of(node_id))
        self._route()

    block_link, slow_link = _unsupported("block_link"), _unsupported("slow_link")
    fill_disk, slow_disk = _unsupported("fill_disk"), _unsupported("slow_disk")
    repair_disk, remove, rejoin = _unsupported("repair_disk"), _unsupported("remove"), _unsupported("rejoin")

    # Internal.

    def _about_to_stop(self, node_id: str) -> Any:
        """Return a node's container, and keep other threads from setting its routes while it exits."""
        with self._routing:
            container = self.container(node_id)
            self._nodes[node_id].is_stopped = True
        return container

    def _route(self) -> None:
        """Apply the network faults to the containers as they are now.

        A container that stops loses its routes and its address, which the engine gives to the next one.
        """
        with self._routing:
            for node in self._nodes:
                node.refresh()
            for node in (each for each in self._nodes if each.is_running and not each.is_stopped):
                peers = [self._nodes[other] for one, other in list(self._cut) if one == node.node_id]
                node.drop_packets_to(sorted(ip for peer in peers for ip in peer.ips))

    async def _leader(self, timeout_s: float) -> str:
        await self._follow()
        return await super()._leader(timeout_s)

    async def _caught_up(self, timeout_s: float) -> None:
        await self._follow()
        await super()._caught_up(timeout_s)

    async def _follow(self) -> None:
        """Extend the network faults to a container that the test has restarted or recreated by itself."""
        if self._cut:
            await asyncio.to_thread(self._route)

    def _repair(self) -> None:
        self._heal_clients()
        self._cut.clear()
        for node_id in self.node_ids:
            self.resume(node_id)
        self.start()
        self._close_clients()
        self.wait_leader()

    async def _responding(self, node_ids: Sequence[str]) -> None:
        try:
            await self._observing().responding(node_ids, 2 * SETTLED_S)
        except TimeoutError as error:
            raise TimeoutError(f"{error}\n{self.logs()}") from None

    def _up(self) -> None:
        if (command := compose_command()) is None:
            raise ComposeError("neither `docker compose` nor `docker-compose` is installed")
        self._require_image(self._variables["QUORUMLOG_IMAGE"])
        self._command = [*command, "--project-name", self.project, f"--env-file={_NO_VARIABLES_FILE}"]
        self._command += [f"--file={each}" for each in self._files]
        if overrides := self._files[1:]:
            self._command += ["--project-directory", str(overrides[0].parent)]
        engine_id = self._engine.info().get("ID", "")
        for lease in Lease.abandoned(engine_id):
            if remove_project(self._engine, lease.project):
                lease.forget()
        self._lease = Lease.create(self.project, engine_id)
        self._ending.callback(self._lease.release)
        self._ending.callback(self._down)
        self._compose("up", "--detach", "--no-build")

    def _down(self) -> None:
        self._compose("down", "--volumes", "--remove-orphans", "--timeout=0")
        if remove_project(self._engine, self.project):  # compose succeeds even if a volume is still in use
            self._lease.forget()

    def _require_image(self, image: str) -> None:
        if not self._engine.images.list(image):
            raise ComposeError(
                f"the image {image} is missing: run `docker compose build` in a checkout of quorumlog, "
                "or name another image"
            )

    def _compose(self, *arguments: str, image: str | None = None) -> None:
        command = [*self._command, *arguments]
        inherited = {name: value for name, value in os.environ.items() if not _NOT_INHERITED.match(name)}
        done = subprocess.run(
            command,
            env=inherited | self._variables | ({"QUORUMLOG_IMAGE": image} if image else {}),
            pass_fds=self._lease.descriptors,  # after a kill, compose may still be creating containers
            capture_output=True,
            text=True,
            timeout=_COMMAND_S,
            check=False,
        )
        if done.returncode:
            raise ComposeError(f"`{' '.join(command)}` has failed:\n{done.stderr[-4000:]}")

    def _end(self) -> None:
        with self._ending:
            self._ending.callback(super()._end)
            if self._nodes and not self._is_own:
                self.reset()
