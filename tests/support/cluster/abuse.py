"""A cluster that must stay healthy under bad input."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quorumlog.client.connection.tls import Tls
from quorumlog.proto import service_pb2
from tests.support.certificates import ROLES, TestAuthority
from tests.support.local_node import batch_of
from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S, eventually

# These tests are not about elections, and the machine may be busy. A leader that strangers keep from its work
# for two seconds still fails them.
SETTINGS: dict[str, object] = {
    "raft.election_timeout_min": "2s",
    "raft.election_timeout_max": "4s",
    "raft.heartbeat": "200ms",
    "limits.write_timeout": "2s",
}
MIB = 1024 * 1024
TOPIC = "abused"
# Traces of a bug in a log. A line that came from a client would count, too.
_TRACE = re.compile(r"^(Traceback|\S+ \S+ CRITICAL )|unexpected error|was never retrieved", re.MULTILINE)
MEMORY_BYTES = 96 * MIB  # that abuse may cost each node while it lasts, unless a test says another bound


class Abused:
    """A cluster, and who leads it."""

    def __init__(self, cluster: NodeCluster, authority: TestAuthority | None) -> None:
        self.cluster = cluster
        self.authority = authority
        self.leader = cluster.wait_for_leader()
        request = service_pb2.CreateTopicRequest(name=TOPIC, partitions=1)
        cluster.replica(self.leader).topics.CreateTopic(request, timeout=20 * UNIT_S)

    @property
    def follower(self) -> str:
        """A node that does not lead."""
        return next(node.node_id for node in self.cluster if node.node_id != self.leader)

    def client_address(self, node_id: str | None = None) -> str:
        """The client address of the leader, or of this node."""
        return self.cluster[node_id or self.leader].client_address

    def peer_address(self, node_id: str | None = None) -> str:
        """The peer address of the leader, or of this node."""
        return self.cluster[node_id or self.leader].peer_address

    def client(self, name: str = "anybody", *roles: str) -> Tls | None:
        """What a client of the cluster shows. By default it has the usual roles."""
        return self.authority.client(name, roles or ROLES) if self.authority is not None else None

    def append(self) -> None:
        """Write a record by way of a follower, and read the topic's end from it."""
        replica = self.cluster.replica(self.follower)
        request = service_pb2.ProduceRequest(batches=[batch_of(TOPIC)])
        result = replica.log.Produce(request, timeout=20 * UNIT_S).results[0]
        fetch = service_pb2.FetchRequest(
            topic=TOPIC, offset=result.base_offset, consistency="CONSISTENCY_SESSION",
            after=[result.token],
        )  # fmt: skip
        assert replica.log.Fetch(fetch, timeout=20 * UNIT_S).batches

    @contextmanager
    def unharmed(self, memory_bytes: int = MEMORY_BYTES) -> Iterator[None]:
        """Check that the block costs each node no more than this, and that all is as before afterwards."""
        before = self._leadership()
        pids = {node.pid for node in self.cluster}
        resident = {pid: _memory(pid, "VmRSS") for pid in pids}
        said = {node.node_id: len(node.log_text()) for node in self.cluster}
        for pid in pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
        yield
        assert {node.pid for node in self.cluster if node.is_running} == pids, "a process has ended"
        for pid, resident_bytes in resident.items():
            cost = _memory(pid, "VmHWM") - resident_bytes
            assert cost <= memory_bytes, f"{cost >> 20} MiB at the peak, {memory_bytes >> 20} are allowed"
        self.append()
        assert self._leadership() == before
        for node in self.cluster:
            status = self.cluster.status(node.node_id)
            assert status is not None
            # A busy machine raises these without any harm to the node.
            assert set(status.alarms) <= {"OVERLOADED", "LOOP_BLOCKED"}, status.alarms
        for node in self.cluster:
            new = node.log_text()[said[node.node_id] :]
            trace = _TRACE.search(new)
            assert trace is None, f"{node.node_id}: {new[trace.start() :][:4000]}"

    def _leadership(self) -> tuple[str, int]:
        """Leader and term, as all nodes see them."""
        self.cluster.wait_for_leader()
        statuses = [self.cluster.status(node.node_id) for node in self.cluster]
        (view,) = {(status.leader_id, status.term) for status in statuses if status is not None}
        return view

    def descriptors(self, node_id: str | None = None) -> int:
        """How many files a node has open."""
        return len(os.listdir(f"/proc/{self.cluster[node_id or self.leader].pid}/fd"))

    def memory(self, node_id: str | None = None) -> int:
        """Bytes that a node has resident."""
        return _memory(self.cluster[node_id or self.leader].pid, "VmRSS")

    def heap_bytes(self):
        """The resident memory of each node, without its mapped files."""
        return [_memory(node.pid, "RssAnon") for node in self.cluster]

    def wait_for_descriptors(self, at_most: int) -> None:
        """Wait until what strangers opened is closed again."""
        eventually(lambda: self.descriptors() <= at_most, f"at most {at_most} descriptors")


def _memory(pid: int, key: str) -> int:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{key}:"):
            return int(line.split()[1]) * 1024
    raise AssertionError(f"no {key} of {pid}")
