"""Real Kafka clients with their default settings, through a failover and beside an isolated node."""

from __future__ import annotations

import gc
import itertools
import logging
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.kafka.clients import (
    GROUP,
    TIMEOUT_S,
    Aiokafka,
    Confluent,
    ConfluentIncremental,
    FastStream,
    KafkaPython,
    Kcat,
    committed,
    described,
)
from tests.support.kafka.outages import (
    cut_off_a_follower,
    cut_off_the_leader,
    split_all_nodes,
    stop_all_but_a_follower,
    stop_all_but_the_leader,
)
from tests.support.waiting import eventually
from tests.support.web import fetch

KEYS = 4
# kafka-python does not close a socket whose connect fails.
LEAKS = pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")


@pytest.fixture(
    params=[
        Confluent,
        ConfluentIncremental,
        pytest.param(KafkaPython, marks=LEAKS),
        Aiokafka,
        FastStream,
        Kcat,
    ]
)
def library(request):
    """Each client. Leaked sockets are collected after the test; captured log records would keep them."""
    logger = logging.getLogger("kafka")
    logger.setLevel(logging.CRITICAL)
    yield request.param()
    logger.setLevel(logging.NOTSET)
    gc.collect()


class Source:
    """Numbered records for one producer, until `stop` is set."""

    def __init__(self, name):
        self.name, self.sent, self.stop = name, [], threading.Event()

    def __iter__(self):
        for number in itertools.count():
            if self.stop.wait(0.005):
                return
            key = b"%s-%d" % (self.name, number % KEYS)
            self.sent.append(b"%s:%080d" % (key, number))
            yield key, self.sent[-1]


def by_key(values, source):
    keys = [b"%s-%d:" % (source.name, number) for number in range(KEYS)]
    return {key: [value for value in values if value.startswith(key)] for key in keys}


def group_changes(cluster):
    """Return the replicated counter that rises with each generation and each member that leaves."""
    metrics = fetch(cluster.http_address(cluster.wait_leader()), "/metrics").text
    return re.search(rf'group_changes\w*{{.*"{GROUP}".*}} (\d+)', metrics)[1]


def kill_the_leader(cluster):
    cluster.kill(cluster.wait_leader())


@pytest.mark.sample(10)
@pytest.mark.parametrize("fault", [kill_the_leader, cut_off_the_leader, split_all_nodes])
def test_a_client_produces_and_consumes_through_a_failover(quorumlog_kafka_cluster, library, fault):
    produce_and_consume(quorumlog_kafka_cluster, library, fault)


@pytest.mark.long
@pytest.mark.parametrize("fault", [cut_off_a_follower, stop_all_but_the_leader, stop_all_but_a_follower])
def test_a_client_produces_and_consumes_beside_an_isolated_node(quorumlog_kafka_cluster, library, fault):
    produce_and_consume(quorumlog_kafka_cluster, library, fault)


def produce_and_consume(cluster, library, fault):
    servers, topic, client = cluster.bootstrap_servers, cluster.topic(partitions=3), cluster.client()
    plain, idempotent, read, stop = Source(b"plain"), Source(b"idempotent"), [], threading.Event()

    def until(condition, what):
        def look():
            for task in (*producers, consumer):
                if task.done():
                    task.result()
            return condition()

        return eventually(look, what, 30)

    with ThreadPoolExecutor() as pool:
        try:
            consumer = pool.submit(library.consume, servers, topic, read, stop)
            producers = [
                pool.submit(library.produce, servers, topic, iter(source), source is idempotent)
                for source in (plain, idempotent)
            ]
            until(lambda: read and sum(committed(client).values()), "the consumer commits")
            before, changes = committed(client), group_changes(cluster)
            fault(cluster)
            after = committed(client)
            assert all(after[partition] >= offset for partition, offset in before.items())

            for source, count in [(each, len(each.sent) + 20) for each in (plain, idempotent)]:
                until(lambda: len(source.sent) > count, "the producer continues")  # noqa: B023
                source.stop.set()
            for producer in producers:
                producer.result(TIMEOUT_S)
            end = sum(each.end for each in described(client).partitions)
            # Not left to the close: aiokafka never ends one that begins before it has found the new leader.
            until(lambda: len(read) >= end and not described(client).lag, "the consumer commits everything")
            if fault is kill_the_leader:
                assert group_changes(cluster) == changes, "no rebalance"
        finally:
            for event in (plain.stop, idempotent.stop, stop):
                event.set()
        consumer.result(TIMEOUT_S)

    assert len(read) == end
    assert set(read) == {*plain.sent, *idempotent.sent}
    assert by_key(read, idempotent) == by_key(idempotent.sent, idempotent)
    eventually(lambda: not described(client).members, "the consumer has left")
