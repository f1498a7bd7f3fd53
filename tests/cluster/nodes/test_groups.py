"""Workers of a group, as processes that are killed, while leaders die: no record is left out."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from pathlib import Path

from quorumlog.client import Client
from tests.support.nodes import NodeCluster
from tests.support.waiting import eventually

TOPIC = "jobs"
COUNT = 600
WORKER = """
import sys
from quorumlog.client import Client
servers, file = sys.argv[1:]
with Client(servers) as client, open(file, "a", buffering=1) as done:
    options = {"group": "workers", "session_timeout_ms": 3_000, "commit_interval_ms": 100}
    with client.consumer("jobs", **options) as consumer:
        for record in consumer:
            print(record.value.decode(), file=done)
"""


def start_worker(cluster: NodeCluster, file: Path) -> subprocess.Popen[bytes]:
    """Start a process that writes what it has done into a file."""
    servers = ",".join(cluster.bootstrap_servers)
    return subprocess.Popen([sys.executable, "-c", WORKER, servers, str(file)])


def done(files: list[Path]) -> Counter[str]:
    """Return how often each record was processed."""
    return Counter(line for file in files if file.exists() for line in file.read_text().split())


def shares(client: Client) -> bool:
    """Say whether two members are left, and have all partitions."""
    group = client.describe_group("workers")
    owners = {partition.member_id for partition in group.partitions}
    return len(owners) == 2 and owners == {member.member_id for member in group.members}


def test_workers_and_leaders_die_and_every_record_is_processed(cluster: NodeCluster, tmp_path: Path) -> None:
    files = [tmp_path / f"worker{number}" for number in range(3)]
    workers = []
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic(TOPIC, partitions=4)
        try:
            workers = [start_worker(cluster, file) for file in files]
            with client.producer(linger_ms=0) as producer:
                for number in range(COUNT):
                    producer.submit(TOPIC, b"%d" % number, partition=number % 4)
                    if number == COUNT // 3:
                        eventually(lambda: done(files), "the workers begin")
                        workers[0].kill()
                    if number == 2 * COUNT // 3:
                        cluster[cluster.wait_for_leader()].kill()
            eventually(lambda: len(done(files)) == COUNT, "all records are processed", units=60)
            eventually(lambda: client.describe_group("workers").lag == 0, "and committed")
            eventually(lambda: shares(client), "two workers are left, and both have partitions")
        finally:
            for worker in workers:
                worker.kill()
                worker.wait()
