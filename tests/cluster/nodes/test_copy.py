"""`quorumlog copy` as a process between two clusters, killed again and again."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from quorumlog.client import Client
from tests.support.nodes import NodeCluster
from tests.support.waiting import eventually

COMMAND = [sys.executable, "-m", "quorumlog.command.entry"]


def records(client: Client) -> list[Any]:
    with client.consumer("t", end="latest") as consumer:
        return sorted((each.partition, each.offset, each.timestamp_ms, each.value) for each in consumer)


def test_kills_lose_nothing_and_repeat_nothing(tmp_path: Path) -> None:
    with NodeCluster(tmp_path / "old", 1) as old, NodeCluster(tmp_path / "new", 1) as new:
        for cluster in (old, new):
            cluster.start()
            cluster.wait_for_leader()
        env = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path)}
        subprocess.run(
            [*COMMAND, "profile", "create", "old", "-s", *old.bootstrap_servers], env=env, check=True
        )
        env["QUORUMLOG_SERVERS"] = new.bootstrap_servers[0]  # it must not override the source's profile
        with Client(old.bootstrap_servers) as source, Client(new.bootstrap_servers) as target:
            source.create_topic("t", 3)
            target.create_topic("t", 3)
            for turn in range(3):
                ends = target.end_offsets("t")
                with source.producer() as producer:
                    producer.send_many("t", [b"%d %500d" % (turn, number) for number in range(15_000)])
                with subprocess.Popen([*COMMAND, "copy", "old", "t", "--follow"], env=env) as process:
                    try:
                        eventually(lambda ends=ends: target.end_offsets("t") != ends, "a step is copied", 60)
                    finally:
                        process.kill()
            result = json.loads(
                subprocess.check_output([*COMMAND, "copy", "old", "t", "-o", "json"], env=env)
            )
            assert sum(each["target_offset"] for each in result["partitions"]) == 45_000
            assert result["records"] < 45_000
            assert records(target) == records(source)
