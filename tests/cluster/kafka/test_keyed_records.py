"""confluent-kafka with keyed records over many partitions, for which it sends nearly one request each."""

import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import confluent_kafka
import pytest

from tests.support.kafka.clients import TIMEOUT_S
from tests.support.kafka.wire import roles

TOPICS = {"plain": "delete", "compacted": "compact"}
PARTITIONS, BURST = 50, 100
SETTINGS = {
    "default": {},
    "idempotent": {"enable.idempotence": True},
    "transactional": {"transactional.id": "keyed"},
    "acks=0": {"acks": 0},
}


def produce_until(servers, settings, is_done):
    """Send bursts of numbered records. Return the topic, partition and offset that each was reported with."""
    producer = confluent_kafka.Producer({"bootstrap.servers": servers, "log_level": 0} | settings)
    reported, sent = {}, 0

    def note(error, message):
        reported[int(message.value())] = error or (message.topic(), message.partition(), message.offset())

    if is_transactional := "transactional.id" in settings:
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
    while not is_done(len(reported)):
        for number in range(sent, sent := sent + BURST):
            producer.produce(list(TOPICS)[number % 2], b"%d" % number, b"%d" % number, on_delivery=note)
        producer.poll(0)
        time.sleep(0.05)
    assert producer.flush(TIMEOUT_S) == 0
    if is_transactional:
        producer.commit_transaction(TIMEOUT_S)
    return reported


def consume(servers, count):
    """Return the topic, partition and offset of each number, in the order of arrival."""
    found, until_s = defaultdict(list), time.monotonic() + TIMEOUT_S
    with closing(confluent_kafka.Consumer({"bootstrap.servers": servers, "group.id": "none"})) as consumer:
        consumer.assign(
            [confluent_kafka.TopicPartition(name, n, 0) for name in TOPICS for n in range(PARTITIONS)]
        )
        while len(found) < count and time.monotonic() < until_s:
            for message in consumer.consume(1_000, 0.05):
                assert message.error() is None
                found[int(message.value())].append((message.topic(), message.partition(), message.offset()))
    return found


@pytest.mark.parametrize("kind", SETTINGS)
def test_every_record_is_stored_where_it_was_reported_while_leadership_moves(quorumlog_kafka_cluster, kind):
    cluster, client = quorumlog_kafka_cluster, quorumlog_kafka_cluster.client()
    for name, cleanup in TOPICS.items():
        client.create_topic(name, partitions=PARTITIONS, cleanup=cleanup)
    leader, follower = roles(cluster)
    transfers = []

    def is_done(reported_count):
        """Move the leadership away and back, with reports before, between and after."""
        is_due = reported_count >= 3 * BURST * (len(transfers) + 1) and all(each.done() for each in transfers)
        if is_due and len(transfers) < 2:
            transfers.append(pool.submit(client.transfer_leadership, leader if transfers else follower))
            return False
        return is_due

    with ThreadPoolExecutor() as pool:
        reported = produce_until(cluster.bootstrap_servers, SETTINGS[kind], is_done)
    assert all(each.exception() is None for each in transfers)
    found = consume(cluster.bootstrap_servers, len(reported))
    assert found.keys() == reported.keys()
    if kind != "acks=0":
        assert all(reported[number] in places for number, places in found.items())
    if kind != "default":  # its retries may be reordered
        assert {len(places) for places in found.values()} == {1}
        by_partition = defaultdict(list)
        for number, [(topic, partition, _)] in found.items():
            by_partition[topic, partition].append(number)
        assert all(numbers == sorted(numbers) for numbers in by_partition.values())
