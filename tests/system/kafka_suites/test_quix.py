"""Quix Streams keeps state in a changelog topic, and recovers from it, also in exactly-once mode."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.kafka.exactly_once import to_leader, working
from tests.support.kafka.transactional import read
from tests.support.waiting import eventually
from tests.system.kafka_suites.downloads import on_request, quix_python

pytestmark = on_request

KEYS = [b"key %d" % number for number in range(10)]
PROGRAM = Path(__file__).with_name("quix_count.py")


@contextmanager
def counting(cluster, state):
    """The application is killed at the end of the block."""
    command = [quix_python(), PROGRAM, cluster.bootstrap_servers, state]
    with subprocess.Popen(command) as application:
        try:
            yield application
        finally:
            application.kill()


def wait_committed(client, application):
    def has_committed():
        assert application.poll() is None
        if not client.list_groups(consistency="linearizable"):
            return False
        words = [each for each in client.describe_group("count").partitions if each.topic == "words"]
        return len(words) == 3 and all(each.offset and not each.lag for each in words)

    eventually(has_committed, "the application has committed every record", units=90)


def test_counts_survive_the_loss_of_the_leader_and_of_the_local_state(quorumlog_kafka_cluster, tmp_path):
    cluster = quorumlog_kafka_cluster
    client = cluster.client()
    client.create_topic("words", 3)
    client.create_topic("counts")

    def count_round(application):
        """Send each key 20 times, and return the last counts once the application has committed."""
        with client.producer() as producer:
            for key in KEYS * 20:
                producer.submit("words", b"{}", key)
        wait_committed(client, application)
        with client.consumer("counts", end="latest") as consumer:
            return {record.key: int(record.value) for record in consumer}

    with counting(cluster, tmp_path / "first") as application:
        assert count_round(application) == dict.fromkeys(KEYS, 20)
        cluster.kill(cluster.wait_leader())
        assert count_round(application) == dict.fromkeys(KEYS, 40)
    with counting(cluster, tmp_path / "second") as application:
        assert count_round(application) == dict.fromkeys(KEYS, 60)


@pytest.mark.parametrize("transactional_id", ["", "fixed"], ids=["timed out", "fenced"])
def test_exactly_once_mode_counts_each_record_once(quorumlog_kafka_cluster, tmp_path, transactional_id):
    """By default each instance has a random transactional id, so only the timeout ends its transaction."""
    cluster, each = quorumlog_kafka_cluster, 60
    client = cluster.client()
    client.create_topic("words", 3)
    client.create_topic("counts")
    with client.producer() as producer:
        for key in KEYS * each:
            producer.submit("words", b"{}", key)

    def application(state):
        return working(quix_python(), PROGRAM, cluster.bootstrap_servers, tmp_path / state, transactional_id)

    def results(isolation_level):
        with to_leader(cluster) as wire:
            return read(wire, "counts", isolation_level=isolation_level)[0]

    def has_open_results():
        with to_leader(cluster) as wire:
            found = wire.fetch("counts", isolation_level=1)
            return found.last_stable_offset < found.high_watermark

    for _ in range(2):
        with application("kept") as worker:
            worker.run_until("produced")
            cluster.kill(leader := cluster.wait_leader())
            worker.run_until("produced")
            eventually(has_open_results, "the open transaction has written results")
        assert 0 < len(results(1)) < len(KEYS) * each
        cluster.start(leader)
    with application("new") as worker:
        worker.process.stdin.close()
        wait_committed(client, worker.process)
        eventually(lambda: not has_open_results(), "every transaction has ended", units=30)

    counts = {key: [] for key in KEYS}
    with client.consumer("counts", end="latest") as consumer:
        records = list(consumer)
    for record in records:
        counts[record.key].append(int(record.value))
    assert counts == {key: list(range(1, each + 1)) for key in KEYS}
    assert results(1) == [record.value for record in records]
    assert len(results(0)) > len(records), "the killed instances have left aborted results"
