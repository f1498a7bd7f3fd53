"""The runbook for a log whose time is ahead, on a directory that a release left in that state."""

from __future__ import annotations

import datetime as dt
import time
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import Client
from quorumlog.command.main import main
from tests.compat.golden import unpack_cluster
from tests.support.nodes import StartCluster
from tests.support.shim import Shim
from tests.support.waiting import UNIT_S, eventually

YEAR_NS = 365 * 86_400 * 10**9


def send(client: Client, value: bytes) -> None:
    with client.producer() as producer:
        for topic in ("events", "short"):
            producer.send(topic, value)


def read(client: Client, topic: str, start: object = "earliest") -> list[tuple[bytes, int]]:
    with client.consumer(topic, start=start, end="latest") as consumer:
        return [(record.value, record.append_time_ms) for record in consumer]


def check_events(client: Client, events: list[tuple[bytes, int]]) -> None:
    assert read(client, "events") == events
    for _, time_ms in events:
        later = [each for each in events if each[1] >= time_ms]
        assert read(client, "events", dt.datetime.fromtimestamp((time_ms - 0.4) / 1000, dt.UTC)) == later


@pytest.mark.slow
def test_a_log_that_is_a_century_ahead_is_rewound(
    start_cluster: StartCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = unpack_cluster("0.1.1/time-ahead", tmp_path, start_cluster)
    (node,) = cluster
    shim = Shim(node)
    cluster.start()
    cluster.wait_for_leader()

    def cli(*arguments: str) -> tuple[int, str]:
        code = main([*arguments, "-s", node.client_address])
        return code, "".join(capsys.readouterr())

    backups = str(tmp_path / "backups")
    with Client(cluster.bootstrap_servers) as client:
        eventually(lambda: client.status().nodes[0].alarms, "the alarm is raised")
        code, text = cli("doctor")
        assert code == 1
        assert "LOG_TIME_AHEAD" in text
        assert cli("backup", "create", backups)[0] == 0
        assert cli("cluster", "upgrade")[0] == 0
        shim.clock_ns = -YEAR_NS
        assert "behind that of this machine" in cli("cluster", "rewind-time")[1]
        shim.clock_ns = 0
        rewound_ms = time.time_ns() // 1_000_000
        assert cli("cluster", "rewind-time")[0] == 0
        eventually(lambda: "LOG_TIME_AHEAD" not in client.status().nodes[0].alarms, "the alarm ends")

        send(client, b"after")
        events = read(client, "events")
        assert events[0][1] <= rewound_ms <= events[1][1] <= events[2][1] <= time.time() * 1000
        check_events(client, events)
        with client.queue("events", group="jobs", start="latest", idle_ms=int(20_000 * UNIT_S)) as queue:
            queue.send(b"job", delay="1s")
            assert next(iter(queue)).value == b"job"
            events = read(client, "events")
        eventually(lambda: not read(client, "short"), "retention deletes all three records")
        assert cli("backup", "create", backups)[0] == 0  # it shares the files of the first one
    cluster.stop()
    assert main(["verify", str(node.data)]) == 0
    assert main(["restore", backups, "--to", str(tmp_path / "restored")]) == 0
    with quorumlog.open(tmp_path / "restored") as log:
        check_events(log, events)
