"""A Kafka consumer outlives a restore of its cluster. It cannot see that the cluster has a new identity."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.clients import Aiokafka, Confluent, ConfluentIncremental, committed
from tests.support.kafka.restores import cli, send
from tests.support.waiting import eventually


@pytest.mark.sample(3, reason="its cases differ only in the client library")
@pytest.mark.parametrize(
    "library", [Confluent(), ConfluentIncremental(), Aiokafka()], ids=["confluent", "incremental", "aiokafka"]
)
def test_a_group_member_resumes_at_the_restored_offset(tmp_path, library):
    read, stop, data = [], threading.Event(), tmp_path / "cluster" / "n1"
    with KafkaCluster(tmp_path / "cluster", 1) as cluster, ThreadPoolExecutor() as pool:
        client = cluster.client()
        client.create_topic("t")
        send(client, b"old", 2)
        consumer = pool.submit(library.consume, cluster.bootstrap_servers, "t", read, stop)
        try:
            eventually(lambda: read and committed(client) == {0: 2}, "the consumer commits", 30)
            cli("-s", cluster.servers, "backup", "create", tmp_path / "backups")
            lost = send(client, b"lost", 4)
            eventually(lambda: lost[-1] in read, "the consumer passes the end of the backup", 30)

            cluster.kill("n1")
            shutil.rmtree(data)
            cli("restore", tmp_path / "backups", "--to", tmp_path / "hidden" / "n1", "--node-id", "n1")
            with KafkaCluster(tmp_path / "hidden", 1) as hidden:  # from the consumer, by its other ports
                new = send(hidden.client(), b"new", 8)  # the consumer's position is valid again
            shutil.move(tmp_path / "hidden" / "n1", data)
            cluster.start("n1")

            eventually(lambda: set(new) <= set(read) or consumer.done(), "no new record is skipped", 30)
        finally:
            stop.set()
        consumer.result()
        assert set(new) <= set(read)
