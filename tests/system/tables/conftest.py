"""One cluster and one large topic for the whole suite."""

import pytest

from quorumlog.testing.cluster import LocalCluster


@pytest.fixture(scope="package")
def nodes(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def client(nodes):
    return nodes.client()


@pytest.fixture(scope="package")
def events(nodes, client):
    """30,000 events of 1 kB with rising ids: 25,000 in partition 0, and the rest in partition 2."""
    topic = nodes.topic(partitions=3)
    form = b'{"id":%d,"kind":"k%d","timestamp":"soon","tags":{},"none":null,"pad":"%s"}'
    values = [form % (number, number % 2, b"x" * 1000) for number in range(30_000)]
    with client.producer() as producer:
        producer.send_many(topic, values[:25_000], partition=0)
        producer.send_many(topic, values[25_000:], partition=2)
    return topic


@pytest.fixture(scope="package")
def malformed(nodes, client):
    """A new field at offset 10,000, and a malformed value after it. Those two have the timestamp 2001."""
    topic = nodes.topic()
    with client.producer() as producer:
        producer.send_many(topic, [b'{"id":1}'] * 10_000)
        producer.send_many(topic, [b'{"id":2,"late":true}', b"{"], timestamp_ms=10**12)
    return topic
