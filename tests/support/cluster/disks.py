"""Compares, corrupts, limits and replaces the data directories of node processes."""

from __future__ import annotations

import itertools
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorumlog.proto import service_pb2
from tests.support.nodes import NodeCluster
from tests.support.smalldisk import SmallDisk
from tests.support.waiting import UNIT_S, eventually

# Small, so that segments roll, are sealed and are replayed within a test.
SMALL_SEGMENTS = {"log.segment_bytes": "256KiB", "log.segment_entries": 200}
_SLOTS = slice(1024, 4096)  # of a log file's header page: the only part in which replicas may differ
DISK_BYTES = 48 << 20
TOPIC = "events"


def check_logs_are_equal(cluster: NodeCluster) -> None:
    """Kill the nodes when all have the same entries and log files, and check that these have the same bytes.

    Until the kill, the leader may append entries of its own, and retention may delete files. So the segment
    that was active is compared as far as all nodes have written it, and a deleted one is not compared.
    """
    raft_index = max(status.commit_index for name in cluster.running if (status := cluster.status(name)))
    cluster.wait_until_applied(raft_index)

    def names_if_equal() -> list[str] | None:
        first, *others = [sorted(path.name for path in _log_files(node.data)) for node in cluster]
        return first if all(names == first for names in others) else None

    names = eventually(names_if_equal, "all nodes have the same log files", 60)
    cluster.kill_all()  # stopped gracefully, the last two could still elect one, which adds an entry
    logs = [{path.name: _replicated_bytes(path) for path in _log_files(node.data)} for node in cluster]
    assert all(names[-1] in log for log in logs)
    for name in names:
        copies = [log[name] for log in logs if name in log]
        common = min(map(len, copies)) if name == names[-1] else None
        assert len({copy[:common] for copy in copies}) <= 1, f"segment {name} differs between nodes"


def _log_files(data: Path) -> Iterator[Path]:
    return data.glob("group-0/log/*.log")


def _replicated_bytes(path: Path) -> bytes:
    """A log file without the slots of its header page, and without the zeros of preallocated space."""
    data = bytearray(path.read_bytes())
    del data[_SLOTS]
    return bytes(data.rstrip(b"\0"))


def sealed_logs(cluster: NodeCluster, node_id: str) -> list[Path]:
    """The log files that are final on a node, oldest first: those whose successor's state is there."""
    directory = cluster[node_id].data / "group-0" / "log"
    states = {int(path.stem) for path in directory.glob("*.state")}
    logs = sorted(directory.glob("*[0-9].log"))
    return [path for path, after in itertools.pairwise(logs) if int(after.stem) in states]


def content(path: Path) -> bytes:
    """A log file without what replicas differ in, its slots and its stamp; any other as it is."""
    data = bytearray(path.read_bytes())
    if path.suffix == ".log":
        data[1024:1048] = data[2048:2072] = bytes(24)
        data[3072:3092] = bytes(20)
    return bytes(data)


def flip(path: Path, position: int) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        (byte,) = file.read(1)
        file.seek(position)
        file.write(bytes([byte ^ 16]))


def verify(cluster: NodeCluster) -> tuple[int, dict[str, object]]:
    """Run `quorumlog verify` against the cluster."""
    command = [sys.executable, "-m", "quorumlog.command.main", "verify", "--json"]
    command += ["--servers", ",".join(cluster.bootstrap_servers)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60 * UNIT_S, check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def alarms(cluster: NodeCluster, node_id: str) -> list[str] | None:
    """A node's alarms, except those that any busy machine raises; None while it does not answer."""
    status = cluster.status(node_id)
    if status is None:
        return None
    return [each for each in status.alarms if each not in ("OVERLOADED", "LOOP_BLOCKED")]


@contextmanager
def small_disk(cluster: NodeCluster, node_id: str) -> Iterator[SmallDisk]:
    """Give a node that does not run yet a small disk."""
    if not SmallDisk.works():
        pytest.skip("mounting a small file system needs root")
    with SmallDisk(cluster[node_id].data, DISK_BYTES) as disk:
        yield disk


def replace_disk(cluster: NodeCluster, node_id: str, leader: str) -> None:
    """Kill a node, empty its directory, and let it join as a new member."""
    node = cluster[node_id]
    node.kill()
    shutil.rmtree(node.data)
    stub = cluster.replica(leader).cluster
    stub.RemoveMember(service_pb2.RemoveMemberRequest(node_id=node_id), timeout=20 * UNIT_S)
    cluster.start(node_id)
    request = service_pb2.AddMemberRequest(node_id=node_id, peer_address=node.peer_address, timeout_ms=20_000)
    stub.AddMember(request, timeout=21 * UNIT_S)
    cluster.wait_for_leader()
