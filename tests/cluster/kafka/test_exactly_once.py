"""Real Kafka clients with transactions, through kills of the leader and of the worker."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import aiokafka
import confluent_kafka
import kafka
import pytest

from tests.support.kafka import exactly_once_worker
from tests.support.kafka.clients import TIMEOUT_S
from tests.support.kafka.exactly_once import to_leader, working
from tests.support.kafka.exactly_once_worker import COMMITTED, INPUT, NAME, OUTPUT, PRODUCED, SENT_OFFSETS
from tests.support.kafka.transactional import read
from tests.support.kafka.wire import batch
from tests.support.waiting import eventually

PARTITIONS, EACH = range(3), 200
LAST = b"last"  # follows the results in each partition, so that a reader knows that no duplicate is to come


class Results:
    """What one consumer reads from OUTPUT, by partition, until the last records or `stop`."""

    def __init__(self, stop):
        self.values, self._stop = {partition: [] for partition in PARTITIONS}, stop

    def are_pending(self):
        return not self._stop.is_set() and not all(LAST in each for each in self.values.values())

    def by_native(self, cluster):
        with cluster.client().consumer(OUTPUT, auto_offset_reset="earliest") as consumer:
            while self.are_pending():
                for record in consumer.getmany(timeout_ms=50):
                    self.values[record.partition].append(record.value)
        return self.values

    def by_confluent(self, cluster):
        settings = {"bootstrap.servers": cluster.bootstrap_servers, "reconnect.backoff.max.ms": 500}
        settings |= {"group.id": "none", "enable.auto.commit": False, "isolation.level": "read_committed"}
        with closing(confluent_kafka.Consumer(settings)) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(OUTPUT, each, 0) for each in PARTITIONS])
            while self.are_pending():
                for message in consumer.consume(100, 0.05):
                    assert message.error() is None
                    self.values[message.partition()].append(message.value())
        return self.values

    def by_aiokafka(self, cluster):
        async def consume(**settings):
            async with aiokafka.AIOKafkaConsumer(
                OUTPUT, auto_offset_reset="earliest", **settings
            ) as consumer:
                while self.are_pending():
                    for place, records in (await consumer.getmany(timeout_ms=50)).items():
                        self.values[place.partition] += [record.value for record in records]

        servers = cluster.bootstrap_servers.split(",")
        asyncio.run(consume(bootstrap_servers=servers, isolation_level="read_committed"))
        return self.values


def progress(client):
    """Return how many input records the group has committed."""
    return sum(
        each.offset or 0 for each in client.describe_group(NAME, consistency="linearizable").partitions
    )


def open_results(cluster):
    """Return how many records the worker's open transaction has written."""
    with to_leader(cluster) as wire:
        stable = [wire.fetch(OUTPUT, 0, each, isolation_level=1).last_stable_offset for each in PARTITIONS]
        return sum(len(read(wire, OUTPUT, each, stable[each], isolation_level=0)[0]) for each in PARTITIONS)


def work_through_faults(cluster, library):
    """Return how many results the killed workers left in open transactions."""
    command = sys.executable, "-P", exactly_once_worker.__file__, library, cluster.bootstrap_servers
    client, total, abandoned = cluster.client(), EACH * len(PARTITIONS), 0
    for step in (PRODUCED, SENT_OFFSETS):
        with working(*command) as worker:
            worker.run_until(COMMITTED, step)
            assert open_results(cluster)
            leader = cluster.wait_leader()
            if step == SENT_OFFSETS:
                worker.resume()  # the kill races with EndTxn
            cluster.kill(leader)
            worker.run_until(COMMITTED, COMMITTED, step)
            cluster.start(leader)
            count = open_results(cluster)
            assert count, "the worker is killed in a transaction that has written records"
            abandoned += count
        assert 0 < progress(client) < total - count, "and before the end of the input"
    cluster.kill(cluster.wait_leader())  # the next leader has to abort the killed worker's transaction
    with working(*command) as worker:
        worker.process.stdin.close()
        eventually(lambda: worker.process.poll() or progress(client) == total, "all input is committed", 30)
    return abandoned


@pytest.mark.parametrize("library", ["confluent", "aiokafka"])
@pytest.mark.sample(2, reason="its cases differ only in the client library")
def test_each_result_is_read_exactly_once_through_kills(quorumlog_kafka_cluster, library):
    cluster, stop = quorumlog_kafka_cluster, threading.Event()
    inputs = {each: [b"record %d of %d" % (number, each) for number in range(EACH)] for each in PARTITIONS}
    with to_leader(cluster) as wire:
        wire.create(INPUT, len(PARTITIONS))
        wire.create(OUTPUT, len(PARTITIONS))
        for partition, values in inputs.items():
            assert wire.produce(INPUT, batch(*values), partition).error_code == 0
    cluster.wait_caught_up()

    with ThreadPoolExecutor(4) as pool:

        def start_readers():
            return [
                pool.submit(getattr(Results(stop), f"by_{each}"), cluster) for each in ("native", library)
            ]

        try:
            readers = start_readers()  # these meet open transactions, and the later ones aborted ones
            abandoned = work_through_faults(cluster, library)
            with to_leader(cluster) as wire:
                written = sum(len(read(wire, OUTPUT, each, isolation_level=0)[0]) for each in PARTITIONS)
                assert written >= EACH * len(PARTITIONS) + abandoned
                for partition in PARTITIONS:
                    assert wire.produce(OUTPUT, batch(LAST), partition).error_code == 0
            expected = {each: [*map(bytes.upper, values), LAST] for each, values in inputs.items()}
            for reader in readers + start_readers():
                assert reader.result(TIMEOUT_S) == expected
        finally:
            stop.set()


def test_kafka_python_commits_aborts_and_is_fenced(quorumlog_kafka):
    servers, topic = quorumlog_kafka.bootstrap_servers, quorumlog_kafka.topic()

    def write(producer, value):
        producer.begin_transaction()
        producer.send(topic, value).get(TIMEOUT_S)

    with (
        kafka.KafkaProducer(bootstrap_servers=servers, transactional_id=NAME) as old,
        kafka.KafkaProducer(bootstrap_servers=servers, transactional_id=NAME) as new,
    ):
        old.init_transactions()
        write(old, b"first")
        old.commit_transaction()
        write(old, b"aborted")
        old.abort_transaction()
        write(old, b"fenced")
        new.init_transactions()
        with pytest.raises(kafka.errors.ProducerFencedError):
            old.commit_transaction()
        write(new, LAST)
        new.commit_transaction()

    settings = {"bootstrap_servers": servers, "auto_offset_reset": "earliest"}
    settings |= {"isolation_level": "read_committed", "consumer_timeout_ms": int(TIMEOUT_S * 1000)}
    with kafka.KafkaConsumer(topic, **settings) as consumer:
        assert [next(consumer).value, next(consumer).value] == [b"first", LAST]
