"""Clusters of real node processes for tests; quorumlog.local starts each process.

A NodeCluster is a context manager that leaves no process behind: each node is killed when the block ends, and
by the kernel if the test process itself dies. conftest.py adds the end of each node's log to a failure.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType

from quorumlog.local import process
from quorumlog.local.addresses import Addresses, free_ports
from quorumlog.proto import service_pb2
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


class NodeCluster:
    """Some nodes of one cluster, on loopback.

    - A node's ports and data directory never change.
    - `settings` are more settings by their dotted keys, the same for every node.
    - With an `authority` nodes speak TLS; what looks at them shows a certificate that names no role.
    """

    def __init__(
        self,
        directory: Path,
        count: int = 3,
        settings: Mapping[str, object] | None = None,
        *,
        name: str = "test",
        authority: TestAuthority | None = None,
    ) -> None:
        self._directory = directory
        self._settings = {"cluster": name, **(settings or {})}
        self.nodes: dict[str, NodeProcess] = {}
        for number in range(1, count + 1):
            self._add(f"n{number}")
        for node in self:
            node.configure(
                {"peers": self._peers(), **self._settings, **_tls_settings(authority, node.node_id)}
            )
        self.tls = authority.client("observer") if authority is not None else None
        self._observer = Observer({node.node_id: node.client_address for node in self}, self.tls)

    def __enter__(self) -> NodeCluster:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._observer.close()
        for node in self:
            if node.is_running:
                node.kill()

    def __getitem__(self, node_id: str) -> NodeProcess:
        return self.nodes[node_id]

    def __iter__(self) -> Iterator[NodeProcess]:
        return iter(self.nodes.values())

    @property
    def bootstrap_servers(self) -> list[str]:
        """The client addresses of all nodes, running or not."""
        return [node.client_address for node in self]

    def start(self, *node_ids: str) -> None:
        """Start these nodes (all that do not run, when none is named) and wait until each serves."""
        nodes = [self.nodes[name] for name in node_ids] or [node for node in self if not node.is_running]
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_until_serving()

    def another(self, node_id: str) -> NodeProcess:
        """Configure one more node, which knows the others and itself; it is not started, and no member."""
        node = self._add(node_id)
        node.configure({**self._settings, "peers": self._peers()})
        self._observer.know(node_id, node.client_address)
        return node

    def _add(self, node_id: str) -> NodeProcess:
        client, peer, wire = free_ports(3)
        addresses = Addresses(*(f"127.0.0.1:{port}" for port in (client, peer)), wire=f"127.0.0.1:{wire}")
        self.nodes[node_id] = NodeProcess(node_id, self._directory / node_id, addresses)
        return self.nodes[node_id]

    def _peers(self) -> list[str]:
        return [f"{node.node_id}={node.peer_address}" for node in self]

    def stop(self) -> None:
        """SIGTERM to all that run, at once; each must end with 0."""
        running = [node for node in self if node.is_running]
        for node in running:
            node.terminate()
        for node in running:
            node.check_stopped()

    def kill_all(self) -> None:
        """SIGKILL to all that run, before any of them is waited for."""
        running = [node for node in self if node.is_running]
        for node in running:
            os.kill(node.pid, signal.SIGKILL)
        for node in running:
            node.wait_for_exit()

    @property
    def running(self) -> list[str]:
        """The nodes that have a process."""
        return [node.node_id for node in self if node.is_running]

    def replica(self, node_id: str) -> Replica:
        """Stubs to this node."""
        return self._observer.replica(node_id)

    def status(self, node_id: str) -> service_pb2.NodeStatus | None:
        """What the node says of itself, or None while it does not answer."""
        return self._observer.status(node_id)

    def wait_for_leader(self, among: Iterable[str] | None = None, units: float = 30) -> str:
        """Return the node that leads and that all of `among` (default: all that run) follow."""
        return self._observer.wait_for_leader(among or self.running, units)

    def followers(self) -> list[str]:
        """The running followers, once all nodes agree on the leader."""
        leader = self.wait_for_leader()
        return [name for name in self.running if name != leader]

    def wait_until_applied(
        self, raft_index: int, among: Iterable[str] | None = None, units: float = 30
    ) -> None:
        """Wait until each of `among` (default: all that run) has applied the entry at `raft_index`."""
        self._observer.wait_until_applied(raft_index, among or self.running, units)

    def logs(self) -> str:
        """What every node says of itself and the end of its log: what a failing test shows."""
        return "\n".join(f"{self.status(node.node_id)}\n{node.log_tail()}" for node in self)


def _tls_settings(authority: TestAuthority | None, node_id: str) -> dict[str, str]:
    if authority is None:
        return {}
    files = authority.node(node_id)
    return {
        "tls.certificate": str(files.certificate),
        "tls.key": str(files.key),
        "tls.authority": str(files.authority),
    }
