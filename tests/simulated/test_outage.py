"""A consumer of many partitions while its cluster is down."""

from contextlib import ExitStack, closing, suppress

import pytest
from prometheus_client import CollectorRegistry

from quorumlog.client import Client, TopicPartition
from quorumlog.client.base import errors
from quorumlog.client.metrics import prometheus
from tests.support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.simulated(count=1)]
PARTITIONS = 64


def read_one_of_each(consumer, partitions):
    records = []
    while len(records) < len(partitions):
        more = consumer.getmany(20_000)
        assert more
        records += more
    assert sorted(each.partition for each in records) == list(partitions)


def write_one_to_each(client, topic):
    with client.producer() as producer:
        for partition in range(PARTITIONS):
            producer.submit(topic, b"value", partition=partition)


@pytest.fixture
def client_named(cluster):
    with ExitStack() as stack:
        yield lambda name: stack.enter_context(Client(cluster.servers, client_id=name))


@pytest.fixture
def retries():
    """Returns how many attempts the client with an id has repeated."""
    registry = CollectorRegistry()

    def count(client_id):
        samples = (each for family in registry.collect() for each in family.samples)
        counters = (each for each in samples if each.name == "quorumlog_client_retries_total")
        return sum(each.value for each in counters if each.labels["client_id"] == client_id)

    with closing(prometheus.register(registry)):
        yield count


def test_many_partitions_retry_about_as_often_as_one_and_all_resume(cluster, client_named, retries):
    """The retries of a consumer of one partition serve as the clock."""
    topic = cluster.topic(partitions=PARTITIONS)
    write_one_to_each(cluster.client(), topic)
    kinds = {"any": {}, "leader": {"from_node": "leader"}, "group": {"group": topic}}
    consumers = {name: client_named(name).consumer(topic, **kinds[name]) for name in kinds}
    single = client_named("single").consumer(topic, partitions=[0])
    read_one_of_each(single, [0])
    for consumer in consumers.values():
        read_one_of_each(consumer, range(PARTITIONS))
    consumers["group"].commit()

    cluster.kill("n1")
    eventually(lambda: retries("single") >= 20, "the single partition retries")
    counts = {name: retries(name) for name in kinds}
    assert max(counts.values()) < 2 * PARTITIONS + 4 * retries("single"), counts

    consumers["any"].assign([TopicPartition(topic, 7)])  # stops the others while they wait
    cluster.start("n1")
    write_one_to_each(cluster.client(), topic)
    read_one_of_each(consumers["any"], [7])
    read_one_of_each(consumers["leader"], range(PARTITIONS))
    read_one_of_each(consumers["group"], range(PARTITIONS))
    consumers["group"].commit()


def test_waiting_ends_with_the_request_timeout_and_later_reads_resume(cluster):
    topic = cluster.topic(partitions=PARTITIONS)
    write_one_to_each(cluster.client(), topic)
    with Client(cluster.servers, request_timeout_ms=2000) as client:
        consumer = client.consumer(topic)
        read_one_of_each(consumer, range(PARTITIONS))
        cluster.kill("n1")
        with pytest.raises(errors.Unavailable):
            consumer.getone()
        cluster.start("n1")
        write_one_to_each(cluster.client(), topic)
        partitions = []

        def has_resumed():
            with suppress(errors.Unavailable):  # each partition reports its own failure
                partitions.extend(each.partition for each in consumer.getmany(100))
            return sorted(partitions) == list(range(PARTITIONS))

        eventually(has_resumed, "all partitions resume")
