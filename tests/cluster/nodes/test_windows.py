"""Without the calls that Windows lacks, the client works and everything else refuses in one sentence."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from quorumlog.client import Client
from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S

LIKE_WINDOWS = Path(__file__).parents[2] / "support" / "like_windows.py"

PROGRAM = """
import sys
from quorumlog import *

with Client(sys.argv[1]) as client:
    client.create_topic("t", cleanup="compact")
    with client.producer() as producer:
        producer.send("t", b"sent", key=b"a")
    with client.transaction() as tx:
        tx.send("t", b"transacted", key=b"b")
    with client.consumer("t", group="readers") as consumer:
        print(consumer.getone().value, consumer.getone().value)
    with client.table("t", store="table.db") as table:
        print(table.get(b"b"))
    with client.queue("t", group="workers") as queue:
        job = next(iter(queue))
        print(job.record.value, job.ack())

unclosed = Client(sys.argv[1]).producer(linger_ms=100_000, exit_flush_ms=60_000)
unclosed.submit("t", b"flushed at exit", key=b"c")
"""


def like_windows(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-P", str(LIKE_WINDOWS), *arguments]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=90 * UNIT_S)


@pytest.mark.long
def test_the_client_works(tmp_path: Path) -> None:
    with NodeCluster(tmp_path, 1) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        done = like_windows(tmp_path, PROGRAM, cluster.bootstrap_servers[0])
        assert done.returncode == 0, done.stderr
        assert done.stdout.splitlines() == ["b'sent' b'transacted'", "b'transacted'", "b'sent' True"]
        with Client(cluster.bootstrap_servers) as client:
            assert client.end_offsets("t") == {0: 3}


def test_the_command_refuses(tmp_path: Path) -> None:
    done = like_windows(tmp_path, "from quorumlog.command.entry import main; exit(main())", "topic", "ls")
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr == "error: on Windows only the client library works: run the command in WSL\n"


@pytest.mark.parametrize(
    "program",
    [
        "import quorumlog; quorumlog.open('log')",
        "from quorumlog.testing.cluster import LocalCluster; LocalCluster('nodes')",
    ],
)
@pytest.mark.long
def test_logs_and_nodes_refuse(tmp_path: Path, program: str) -> None:
    assert "not run on Windows: " in like_windows(tmp_path, program).stderr.splitlines()[-1]
    assert not list(tmp_path.iterdir())
