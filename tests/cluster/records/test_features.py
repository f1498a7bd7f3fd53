"""Records together with access control, quotas, encryption, Kafka and metrics."""

from urllib.request import urlopen

import pytest
from prometheus_client.parser import text_string_to_metric_families

from quorumlog.client import Client
from quorumlog.proto.protocol import MIB
from quorumlog.testing.kafka import KafkaCluster
from tests.support.certificates import TestAuthority
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.wire import Record, Wire, batch
from tests.support.keys import OLD, files_with, write_keys
from tests.support.nodes import NodeCluster
from tests.support.records import TIMEOUT_S, Records, failover_options, refused, values, write
from tests.support.waiting import eventually, stays


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("features")


@pytest.fixture(scope="module")
def _nodes(directory):
    settings = {"encryption.key_file": write_keys(directory / "keys", OLD), "limits.record_bytes": "6MiB"}
    with KafkaCluster(directory / "nodes", 3, settings=settings) as cluster:
        yield cluster


@pytest.mark.long
def test_records_are_encrypted_on_disk(nodes, follower, directory):
    topic, secret = nodes.topic(partitions=2), b"a secret value"
    keyed = [{"key": b"%d" % number, "value": secret} for number in range(9)]
    follower.produce(topic, secret)
    follower.produce(topic, *keyed, producer_id=follower.open(), sequence=1)
    fields = {"producer_id": follower.open(), "pipelined": True}
    list(follower.stub.ProduceStream(write(topic, secret, sequence=n + 1, **fields) for n in range(50)))
    assert values(follower.read(topic, partition=0) + follower.read(topic, partition=1)) == [secret] * 60
    assert not files_with(directory, secret)


@pytest.mark.long
def test_a_record_above_the_limit_of_grpc_has_a_response_of_its_own(nodes, follower, follower_id):
    topic = nodes.topic()
    follower.produce(topic, b"a", bytes(5 * MIB), b"c")
    assert values(follower.consume(topic).records) == [b"a"]
    with Records(nodes.address(follower_id), [("grpc.max_receive_message_length", 6 * MIB)]) as wide:
        assert [len(each.value) for each in wide.consume(topic, offset=1).records] == [5 * MIB]


def test_only_committed_kafka_records_are_read(nodes, follower):
    topic = nodes.topic()
    with Wire(nodes.kafka_address(nodes.wait_leader())) as wire:
        good, bad = Transactional(wire, "good"), Transactional(wire, "bad")
        bad.write(topic, *[Record(b"aborted")] * 3)
        bad.abort()
        wire.produce(topic, batch(*[Record(b"%d" % n, b"key") for n in range(2_000)], codec=1))
        good.write(topic, Record(None, b"tombstone"))
        follower.produce(topic, b"last")
        assert [each.offset for each in follower.consume(topic, max_records=1).records] == [4]
        assert values(follower.read(topic, max_records=300)) == [b"%d" % n for n in range(2_000)]
        stream = follower.stream(topic, offset=2_004)
        assert next(stream).end_offset == 2_004
        good.commit()
    response = next(stream)
    tombstone, last = response.records
    assert (tombstone.HasField("value"), tombstone.key, last.value) == (False, b"tombstone", b"last")
    assert response.next_offset == response.end_offset == 2_007


def test_quotas_refuse_calls_and_delay_streams(nodes, follower, follower_id):
    topic, client = nodes.topic(), nodes.client()
    client.set_quota("*", produce_bytes_per_s=100, consume_bytes_per_s=100)
    try:
        follower.produce(topic, bytes(100_000))
        with Records(nodes.address(follower_id), failover_options()) as retrying, refused("BUSY"):
            retrying.produce(topic, b"refused")
        follower.consume(topic)
        with refused("BUSY"):
            follower.consume(topic)
        writing = follower.stub.ProduceStream(iter([write(topic, b"delayed")]), timeout=TIMEOUT_S)
        reading = follower.stream(topic)
        stays(lambda: client.end_offsets(topic) == {0: 1} and not reading.done(), "the streams wait", 0.3)
    finally:
        client.set_quota("*")
    assert next(writing).positions[0].offset == 1
    assert next(reading).records


def test_calls_and_records_are_counted(nodes, follower, follower_id):
    topic = nodes.topic()
    follower.produce(topic, b"a", b"b", b"c")
    follower.consume(topic, max_records=2)
    with urlopen(f"http://{nodes.http_address(follower_id)}/metrics") as page:
        samples = [
            each for family in text_string_to_metric_families(page.read().decode()) for each in family.samples
        ]
    assert {"Records/Produce", "Records/Consume"} <= {each.labels.get("method") for each in samples}
    counted = {each.name: each.value for each in samples if each.labels.get("topic") == topic}
    assert counted["quorumlog_records_out_total"] == 2


def test_grants_apply_to_each_topic_and_to_open_streams(tmp_path):
    authority = TestAuthority(tmp_path / "authority")
    with NodeCluster(tmp_path / "nodes", authority=authority) as cluster:
        cluster.start()
        address = cluster.address(cluster.followers()[0])
        with (
            Client(cluster.servers, tls=authority.client("root", ["admin", "produce"])) as admin,
            Records(address, tls=authority.client("app")) as app,
        ):
            admin.create_topic("own")
            admin.create_topic("other")
            admin.grant("root", ["admin", "produce"])
            admin.grant("app", ["produce"], topics=["own"])
            reading = admin.grant("app", ["consume"], topics=["own"])
            eventually(lambda: len({each.applied_index for each in admin.status().nodes}) == 1, "all know it")
            for call in (
                lambda: app.produce("other", b"a"),
                lambda: app.produce("other", b"a", producer_id=app.open(), sequence=1),
                lambda: next(app.stub.ProduceStream(iter([write("other", b"a")]))),
                lambda: app.consume("other"),
                lambda: next(app.stream("other")),
            ):
                with refused("PERMISSION_DENIED"):
                    call()
            admin.create_topic("streamed")
            admin.grant("app", ["produce"], topics=["streamed"])
            allowed = [write("streamed", b"a", pipelined=True)] * 30
            responses = app.stub.ProduceStream(iter([*allowed, write("other", b"a"), *allowed]))
            assert [next(responses).positions[0].offset for _ in allowed] == list(range(30))
            with refused("PERMISSION_DENIED"):
                next(responses)
            assert app.produce("streamed", b"a").positions[0].offset == 30
            app.produce("own", b"a")
            stream = app.stream("own")
            assert values(next(stream).records) == [b"a"]
            admin.revoke(reading)
            app.produce("own", b"b")
            with refused("PERMISSION_DENIED"):
                next(stream)
