"""A Kafka consumer outlives a restore of its cluster. It cannot see that the cluster has a new identity."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.clients import Aiokafka, Confluent, ConfluentIncremental, committed
from tests.support.kafka.restores import cli, send
from tests.support.kafka.wire import Record, Wire, batch
from tests.support.waiting import eventually


@pytest.mark.sample(8)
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


@pytest.mark.sample(2)
def test_a_restore_fences_the_idempotent_producers_before_it(tmp_path):
    def opened(wire):
        answer = wire.call("InitProducerId", 4, transactional_id=None, transaction_timeout_ms=0)
        return answer.producer_id

    def produce(wire, producer_id, sequence):
        return wire.produce("t", batch(Record(value=b"x"), producer=(producer_id, 0, sequence))).error_code

    with KafkaCluster(tmp_path / "old", 1) as old, Wire(old.bootstrap_servers) as wire:
        wire.create("t")
        known = opened(wire)
        assert produce(wire, known, 0) == ErrorCode.none
        cli("-s", old.servers, "backup", "create", tmp_path / "backups")
        unknown = opened(wire)
    cli("restore", tmp_path / "backups", "--to", tmp_path / "new" / "n1", "--node-id", "n1")
    with KafkaCluster(tmp_path / "new", 1) as new, Wire(new.bootstrap_servers) as wire:
        assert produce(wire, known, 1) == produce(wire, unknown, 0) == ErrorCode.invalid_producer_epoch
        assert produce(wire, opened(wire), 0) == ErrorCode.none
