"""Quix Streams keeps state in a changelog topic, and recovers from it."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.kafka.suites.downloads import on_request, quix_python
from tests.support.waiting import eventually

pytestmark = on_request

KEYS = [b"key %d" % number for number in range(10)]


@contextmanager
def counting(cluster, state):
    """The application is killed at the end of the block."""
    command = [quix_python(), Path(__file__).with_name("quix_count.py"), cluster.bootstrap_servers, state]
    with subprocess.Popen(command) as application:
        try:
            yield application
        finally:
            application.kill()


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

        def has_committed():
            assert application.poll() is None
            if not client.list_groups(consistency="linearizable"):
                return False
            words = [each for each in client.describe_group("count").partitions if each.topic == "words"]
            return len(words) == 3 and all(each.offset and not each.lag for each in words)

        eventually(has_committed, "the application has committed every record", units=90)
        with client.consumer("counts", end="latest") as consumer:
            return {record.key: int(record.value) for record in consumer}

    with counting(cluster, tmp_path / "first") as application:
        assert count_round(application) == dict.fromkeys(KEYS, 20)
        cluster.kill(cluster.wait_leader())
        assert count_round(application) == dict.fromkeys(KEYS, 40)
    with counting(cluster, tmp_path / "second") as application:
        assert count_round(application) == dict.fromkeys(KEYS, 60)
