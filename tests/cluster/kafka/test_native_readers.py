"""Native clients on topics with Kafka batches."""

import json
from itertools import pairwise
from urllib.request import urlopen

import pytest
from confluent_kafka import Consumer, Producer

import quorumlog
from quorumlog.backup.target import DirectoryTarget
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.command.main import main
from quorumlog.proto.dead_letters import UNREAD_HEADER
from tests.compat.previous.build import CHECKOUT
from tests.support.backups import back_up, silent
from tests.support.kafka.native_readers import COMMAND, PROGRAM, WAIT_S
from tests.support.kafka.wire import Record, Wire, batch, records_of

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def fill(cluster, topic):
    """Write 50 records under each codec and a native one, and commit an offset; return keys and values."""
    written = []
    with cluster.client().producer() as native:
        for codec in CODECS:
            producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "compression.type": codec})
            for number in range(50):
                written.append([f"key {number}", f"{codec} {number} " * 20])
                producer.produce(topic, written[-1][1], written[-1][0], headers=[("null", None)])
            assert producer.flush(WAIT_S) == 0
            written.append([codec, "native"])
            native.send(topic, b"native", codec.encode())
    config = {"bootstrap.servers": cluster.bootstrap_servers, "group.id": "kafka"}
    consumer = Consumer(config | {"auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([topic])
    consumer.commit(consumer.poll(WAIT_S), asynchronous=False)
    consumer.close()
    return written


@pytest.mark.long
def test_every_kind_of_native_reader_reads_kafka_batches(quorumlog_kafka):
    topic = quorumlog_kafka.topic()
    written = fill(quorumlog_kafka, topic)
    quorumlog_kafka.client().redact(topic, 0, 60)
    del written[60]
    found = json.loads(CHECKOUT.python(PROGRAM, quorumlog_kafka.servers, topic))
    assert found["consumer"] == written
    assert found["reverse"] == written[::-1]
    assert sorted(found["queue"]) == sorted(written)
    assert found["table"] == dict(written)
    assert found["group"] == "kafka"


def test_a_backup_restores_kafka_batches_and_offsets(quorumlog_kafka, tmp_path):
    topic = quorumlog_kafka.topic()
    written = fill(quorumlog_kafka, topic)
    CHECKOUT.python(*COMMAND, "backup", str(tmp_path / "backup"), "-s", quorumlog_kafka.servers)
    CHECKOUT.python(
        *COMMAND,
        "restore",
        str(tmp_path / "backup"),
        "--to",
        str(tmp_path / "log"),
        "--node-id",
        "n1",
    )
    with quorumlog.open(tmp_path / "log") as log, log.consumer(topic, end="latest") as restored:
        assert [[each.key.decode(), each.value.decode()] for each in restored] == written
        assert [each.offset for each in log.describe_group("kafka").partitions] == [1]


async def test_one_topic_is_restored_with_a_kafka_record_above_the_default_limit(quorumlog_kafka, tmp_path):
    topic, target, value = quorumlog_kafka.topic(), DirectoryTarget(tmp_path / "backup"), bytes(2 << 20)
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        assert wire.produce(topic, batch(value, codec=CODECS.index("zstd"))).error_code == 0
    async with quorumlog.AsyncClient(quorumlog_kafka.servers) as client:
        backup = await back_up(client, target)
    async with quorumlog.open_async(tmp_path / "log", settings={"limits.record_bytes": "4MiB"}) as log:
        assert await TopicRestorer(log, silent).restore(backup, target, topic, topic, resumes=False) == 1
        async with log.consumer(topic, end="latest") as restored:
            assert [each.value async for each in restored] == [value]


@pytest.mark.parametrize("way", ["copy", "restore", "copy of a copy"])
def test_a_null_header_value_stays_null_and_an_empty_one_empty(quorumlog_kafka, tmp_path, way):
    topic, servers = quorumlog_kafka.topic(), quorumlog_kafka.servers
    headers = ("null", None), ("empty", b""), ("full", b"1")
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        for _ in range(3):
            wire.produce(topic, batch(*[Record(b"v", headers=headers)] * 2))
        if way == "restore":
            assert main(["backup", "create", str(tmp_path), "-s", servers]) == 0
            assert main(["restore", str(tmp_path), "--topic", topic, "--as", "again", "-s", servers]) == 0
        else:
            names = [topic, "again"] if way == "copy" else [topic, "between", "again"]
            for source, target in pairwise(names):
                assert main(["copy", servers, source, "--as", target, "-s", servers]) == 0
        quorumlog_kafka.client().redact("again", 0, 1)  # that rewrites a batch
        assert [each.headers for each in records_of(wire.fetch("again"))] == [headers] * 5


def test_the_record_browser_shows_a_kafka_record_with_its_codec(quorumlog_kafka):
    topic = quorumlog_kafka.topic()
    written = fill(quorumlog_kafka, topic)
    (node,) = quorumlog_kafka.client().status().nodes
    with urlopen(f"http://{node.http_address}/topics/{topic}/records/0/110", timeout=WAIT_S) as response:
        record = json.load(response)
    assert (record["encoding"], record["codec"]) == ("kafka", "snappy")
    assert record["value"]["size"] == len(written[110][1])


def test_a_job_above_the_native_batch_limit_becomes_a_dead_letter_without_content(quorumlog_kafka):
    client, topic, dead = quorumlog_kafka.client(), quorumlog_kafka.topic(), quorumlog_kafka.topic("dead")
    large = {"compression.type": "zstd", "message.max.bytes": 16 << 20}
    producer = Producer({"bootstrap.servers": quorumlog_kafka.bootstrap_servers} | large)
    producer.produce(topic, bytes(9 << 20))
    assert producer.flush(WAIT_S) == 0
    with client.queue(topic, group=topic, max_attempts=1, dead_letters=dead) as queue:
        job = next(queue)
        assert len(job.record.value) == 9 << 20
        job.nack()
        with client.consumer(dead) as consumer:
            (letter,) = consumer.getmany(timeout_ms=round(WAIT_S * 1000))
    assert (letter.value, letter.headers[-1][0]) == (None, UNREAD_HEADER)
