"""`quorumlog doctor` against nodes of this process, and without a node."""

from __future__ import annotations

import json
from typing import Any

import pytest

from quorumlog.local.addresses import free_ports
from tests.support.command.running import Done, run
from tests.support.fake_node import FakeCluster


def checks(done: Done) -> dict[tuple[str, str], dict[str, Any]]:
    return {(check["name"], check["subject"]): check for check in json.loads(done.out)["checks"]}


@pytest.mark.sample(2)
async def test_a_running_node_gets_every_check(cluster) -> None:
    found = checks(await run(cluster, "doctor", "-o", "json"))
    assert found["leader", ""]["found"].startswith("n1 is the leader")
    for name in ("clock", "disk", "descriptors", "memory", "load"):
        assert found[name, "n1"]["outcome"] != "unknown"


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_a_stopped_node_is_a_failure(cluster: FakeCluster) -> None:
    gone = cluster.nodes["n3"].address
    await cluster.nodes["n3"].stop()
    done = await run(cluster, "doctor")
    assert done.code == 1
    line, advice = next(
        (line, below)
        for line, below in zip(done.out.splitlines(), done.out.splitlines()[1:], strict=False)
        if line.split()[:3] == ["failed", "server", gone]
    )
    assert line.endswith("connection refused")
    assert advice.strip().startswith("fix: nothing listens on the port")
    assert "one more failure loses quorum" in done.out


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_a_missing_leader_is_a_failure(cluster: FakeCluster) -> None:
    cluster.leader = None
    done = await run(cluster, "doctor", "-o", "json")
    assert done.code == 1
    assert checks(done)["leader", ""]["outcome"] == "failed"


@pytest.mark.slow
async def test_no_node_answers() -> None:
    (port,) = free_ports(1)
    done = await run(None, "doctor", "-s", f"127.0.0.1:{port}")
    assert done.code == 1
    assert done.out.startswith(f"failed  server  127.0.0.1:{port}  connection refused\n")
    assert done.out.endswith("\n1 check: 1 failed\n")
