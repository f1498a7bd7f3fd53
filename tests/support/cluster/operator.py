"""Runs the CLI against a cluster, as its operator would."""

from __future__ import annotations

import subprocess
import sys

from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S

COMMAND = (sys.executable, "-m", "quorumlog.command.main")


def run(cluster: NodeCluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    servers = ("--servers", ",".join(cluster.bootstrap_servers))
    return subprocess.run(
        [*COMMAND, *arguments, *servers], capture_output=True, text=True, timeout=60 * UNIT_S, check=False
    )
