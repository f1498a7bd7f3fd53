"""NodeCluster: a LocalCluster for tests that configure, start and inspect single nodes.

conftest.py adds the end of each node's log to a failure.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path

from quorumlog.local import process
from quorumlog.local.addresses import (
    _GIVEN,
    Addresses,
    _is_free,
    _own_ports,
    free_addresses,
    free_ports,
    with_kafka,
)
from quorumlog.local.cluster import ProcessCluster
from quorumlog.proto import service_pb2
from quorumlog.testing.cluster import LocalCluster, _put_behind_proxy
from tests.support.certificates import TestAuthority
from tests.support.observer import Observer
from tests.support.replica import Replica
from tests.support.waiting import UNIT_S, eventually

_LOG_TAIL_BYTES = 6000

__all__ = ["NodeCluster", "NodeFailed", "NodeProcess", "free_ports", "usual_ports"]


@contextmanager
def usual_ports() -> Iterator[None]:
    """Keep other tests from starting `quorumlog local`: two that start together both find port 9650 free."""
    with open(Path(tempfile.gettempdir(), f"quorumlog-usual-ports-{os.getuid()}"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


class NodeFailed(AssertionError):
    """A node ended or did not start, and the test expects it to serve."""


class NodeProcess(process.NodeProcess):
    """A node with a directory of its own. Its methods wait for their effect, and fail the test without it."""

    def __init__(self, node_id: str, directory: Path, addresses: Addresses) -> None:
        super().__init__(node_id, directory, addresses)
        self.directory = directory
        directory.mkdir(parents=True)

    def wait_until_serving(self, units: float = 30) -> dict[str, str]:
        """Return the line that the node prints when it serves. Raises NodeFailed if it ends instead."""

        def ready() -> dict[str, str] | None:
            line = self.ready()
            if line is None and not self.is_running:
                raise NodeFailed(f"{self.node_id} ended before it served\n{self.log_tail()}")
            return line

        return eventually(ready, f"{self.node_id} serves", units)

    def kill(self) -> None:
        """Send SIGKILL, and wait until the process is gone."""
        super().kill()
        self.wait_for_exit()

    def stop(self, units: float = 20) -> None:
        """Send SIGTERM; the node must end with exit code 0 in time."""
        self.terminate()
        self.check_stopped(units)

    def check_stopped(self, units: float = 20) -> None:
        """Wait for a node that was asked to stop; it must end with exit code 0 in time."""
        code = self.wait_for_exit(units)
        if code != 0:
            raise NodeFailed(f"{self.node_id} ended with {code} after SIGTERM\n{self.log_tail()}")

    def wait_for_exit(self, units: float = 20) -> int:
        """Return the exit code of a process that ends by itself."""
        code = self.wait(units * UNIT_S)
        if code is None:
            raise NodeFailed(f"{self.node_id} still runs after {units * UNIT_S:g} s\n{self.log_tail()}")
        return code

    def wipe(self) -> None:
        """Lose the data directory, as with a disk that was replaced."""
        assert not self.is_running, f"{self.node_id} runs"
        shutil.rmtree(self.data)

    def log_text(self) -> str:
        """Return all output of the node, over all its starts."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def log_tail(self) -> str:
        """Return the end of the node's output."""
        return f"--- {self.node_id}: the end of {self.log} ---\n{self.log_text()[-_LOG_TAIL_BYTES:]}"


class _Processes(ProcessCluster):
    start_timeout_s, stop_timeout_s = 30 * UNIT_S, 20 * UNIT_S

    def __init__(self, directory, addresses, settings, authority):
        super().__init__(directory, addresses, settings=settings)
        self._authority = authority
        self.tls = authority and authority.client("observer")

    def add(self, node_id, addresses):
        self._nodes[node_id] = NodeProcess(node_id, self.directory / node_id, replace(addresses, http=""))

    def settings_of(self, node_id):
        files = asdict(self._authority.node(node_id)) if self._authority else {}
        return super().settings_of(node_id) | {f"tls.{name}": str(file) for name, file in files.items()}


class NodeCluster(LocalCluster):
    """Nodes that are configured at once, but run only after start(). They have no HTTP port.

    - They run the production entry point, which every release has, and dial each other directly. For network
      and disk faults, use a LocalCluster. With `relays`, they dial a proxy that the caller runs.
    - `settings` are not checked. With an `authority`, nodes speak TLS with its certificates.
    """

    def __init__(
        self,
        directory: Path,
        count: int = 3,
        settings: Mapping[str, object] | None = None,
        *,
        name: str = "test",
        authority: TestAuthority | None = None,
        kafka: bool = False,
        relays: bool = False,
        proxied: bool = False,
    ) -> None:
        self._authority, self._has_relays = authority, relays
        defaults = {"cluster": name} | ({"kafka.auto_create_topics": False} if kafka else {})
        super().__init__(
            directory, count, kafka=kafka, settings=defaults | dict(settings or {}), proxied=proxied
        )
        self._nodes.configure()
        self.observer = Observer({node.node_id: node.client_address for node in self}, self.tls)

    def _new_nodes(self) -> ProcessCluster:
        addresses = free_addresses(self._count, relays=self._has_relays)
        addresses = with_kafka(addresses) if self._has_kafka else addresses
        nodes = _Processes(self._directory, addresses, self._settings, self._authority)
        self._proxy = _put_behind_proxy(nodes) if self._is_proxied else None
        return nodes

    def _disk_faults(self, node_id: str) -> Path:
        raise NotImplementedError("these nodes would ignore disk faults: use a LocalCluster")

    def __enter__(self) -> NodeCluster:
        if self._proxy is not None:
            self._thread.run(self._proxy.open())
        return self

    def __exit__(self, *error) -> None:
        self.observer.close()
        super().__exit__(*error)

    def __getitem__(self, node_id: str) -> NodeProcess:
        return self._nodes[node_id]

    def __iter__(self) -> Iterator[NodeProcess]:
        return iter(self._nodes)

    @property
    def nodes(self) -> dict[str, NodeProcess]:
        """All nodes by id, running or not."""
        return {node.node_id: node for node in self}

    @property
    def bootstrap_servers(self) -> list[str]:
        """The client addresses of all nodes, running or not."""
        return self._nodes.servers

    def another(self, node_id: str) -> NodeProcess:
        """Configure one more node, which knows the others and itself; it is not started, and no member."""
        self._nodes.add(node_id, *free_addresses(1))
        self[node_id].configure(self._nodes.settings_of(node_id))
        self.observer.know(node_id, self.address(node_id))
        return self[node_id]

    def start(self, *node_ids: str) -> None:
        """Start these nodes (all that do not run, when none is named) and wait until each serves."""
        if names := node_ids or [node.node_id for node in self if not node.is_running]:
            super().start(*names)

    def stop(self, *node_ids: str) -> None:
        """SIGTERM to these nodes (default: all that run), at once; each must end with 0."""
        names = node_ids or self.running
        self._thread.run(self._nodes.stop(*names))
        for name in names:
            self[name].check_stopped()

    def kill_all(self, *node_ids: str) -> None:
        """SIGKILL to these nodes (default: all that run), before any of them is waited for."""
        self._thread.run(self._nodes.kill(*node_ids))

    @property
    def running(self) -> list[str]:
        """The nodes that have a process."""
        return [node.node_id for node in self if node.is_running]

    def replica(self, node_id: str) -> Replica:
        """Stubs to this node."""
        return self.observer.replica(node_id)

    def status(self, node_id: str) -> service_pb2.NodeStatus | None:
        """What the node says of itself, or None while it does not answer."""
        return self.observer.status(node_id)

    def wait_for_leader(self, among: Iterable[str] | None = None, units: float = 30) -> str:
        """Return the node that leads and that all of `among` (default: all that run) follow."""
        return self.observer.wait_for_leader(among or self.running, units)

    def followers(self) -> list[str]:
        """The running followers, once all nodes agree on the leader."""
        leader = self.wait_for_leader()
        return [name for name in self.running if name != leader]

    def wait_until_applied(
        self, raft_index: int, among: Iterable[str] | None = None, units: float = 30
    ) -> None:
        """Wait until each of `among` (default: all that run) has applied the entry at `raft_index`."""
        self.observer.wait_until_applied(raft_index, among or self.running, units)

    def logs(self) -> str:
        """What every node says of itself and the end of its log: what a failing test shows."""
        return "\n".join(f"{self.status(node.node_id)}\n{node.log_tail()}" for node in self)


StartCluster = Callable[..., NodeCluster]


def four_ports_in_a_row() -> int:
    while True:
        (port,) = free_ports(1)
        following = range(port + 1, port + 4)
        if all(each in _own_ports() and each not in _GIVEN and _is_free(each) for each in following):
            return port
