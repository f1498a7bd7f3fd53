"""`quorumlog debug bundle`: what is in the file."""

from __future__ import annotations

import json
import zipfile
from pathlib import Path

import pytest

from quorumlog.command.main import main
from tests.support.nodes import NodeCluster


@pytest.mark.long
def test_a_bundle_tells_of_each_node(cluster: NodeCluster, tmp_path: Path) -> None:
    path = tmp_path / "bundle.zip"
    servers = ",".join(node.client_address for node in cluster)
    assert main(["debug", "bundle", str(path), "--servers", servers]) == 0
    with zipfile.ZipFile(path) as archive:
        names = set(archive.namelist())
        assert json.loads(archive.read("status.json"))["leader_id"]
        for node in cluster:
            assert {f"{node.node_id}/{name}" for name in ("settings.json", "log.txt", "files.txt")} <= names
            assert "serving clients" in archive.read(f"{node.node_id}/log.txt").decode()
            assert "group-0/term" in archive.read(f"{node.node_id}/files.txt").decode()
    assert main(["debug", "bundle", str(path), "--servers", servers]) == 1, "nothing is replaced"
