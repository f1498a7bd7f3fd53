"""Native readers, backups and operators beside Kafka transactions. None reads an open or aborted record."""

import json
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest

import quorumlog
from quorumlog.client.base import errors
from quorumlog.command.main import main
from tests.compat.previous.build import CHECKOUT
from tests.support.kafka.native_readers import COMMAND, PROGRAM, WAIT_S
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.wire import EARLIEST, Record, Wire, batch
from tests.support.waiting import eventually

COMPACT = {"cleanup.policy": "compact"}


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        yield connection


def fill(wire, topic):
    """Interleave committed and aborted transactions, and end with an abort. Return the committed records."""
    good, bad, written = Transactional(wire, "good"), Transactional(wire, "bad"), []
    for number in range(12):
        key = f"key {number % 5}"
        written.append([key, f"value {number}"])
        good.write(topic, Record(written[-1][1].encode(), key.encode()))
        bad.write(topic, *[Record(b"aborted", key.encode())] * 30)
        good.commit()
        bad.abort()
    return written


def texts(records):
    return [[each.key.decode(), each.value.decode()] for each in records]


def read(client, topic, **options):
    with client.consumer(topic, end="latest", **options) as consumer:
        return texts(consumer)


def commit_an_offset(wire, topic, producer):
    assert producer.add_group("kafka") == producer.send_offset("kafka", topic, 1) == 0


@pytest.mark.long
def test_every_reader_waits_for_an_open_transaction_and_skips_aborted_ones(quorumlog_kafka, wire):
    topic = quorumlog_kafka.topic()
    written, last, undecided = fill(wire, topic), Transactional(wire, "last"), Transactional(wire)
    undecided.write(topic, Record(b"open", b"key 0"))
    last.write(topic, Record(b"last", b"key 1"))
    commit_an_offset(wire, topic, last)
    last.commit()
    written.append(["key 1", "last"])
    sent = records_out(quorumlog_kafka, topic)
    with ThreadPoolExecutor() as pool:
        reading = pool.submit(CHECKOUT.python, PROGRAM, quorumlog_kafka.servers, topic)
        eventually(lambda: records_out(quorumlog_kafka, topic) > sent or reading.done())
        undecided.abort()
        found = json.loads(reading.result())
    assert found.pop("consumer") == written
    assert found.pop("reverse") == written[::-1]
    assert sorted(found.pop("queue")) == sorted(written)
    assert found.pop("table") == dict(written)


def http(cluster, path):
    with urlopen(f"http://{cluster.http_address('n1')}{path}", timeout=WAIT_S) as response:
        return response.read().decode()


def metric(cluster, name, label=""):
    lines = http(cluster, "/metrics").splitlines()
    return sum(
        float(each.split()[-1]) for each in lines if each.startswith(f"quorumlog_{name}") and label in each
    )


def records_out(cluster, topic):
    return metric(cluster, "records_out_total", f'"{topic}"')


@pytest.mark.long
@pytest.mark.parametrize("fast_wire", [True, False])
@pytest.mark.parametrize("partitions", [1, 100])
def test_a_consumer_outwaits_its_request_timeout_behind_an_open_transaction(
    quorumlog_kafka, wire, partitions, fast_wire
):
    topic, producer = quorumlog_kafka.topic(partitions=partitions), Transactional(wire)
    for partition in range(partitions):
        producer.write(topic, b"held", partition=partition)
    with (
        quorumlog.Client(quorumlog_kafka.servers, request_timeout_ms=1_000, fast_wire=fast_wire) as client,
        client.consumer(topic, auto_offset_reset="earliest", end="latest") as consumer,
    ):
        assert consumer.getmany(timeout_ms=1_500) == []
        producer.commit()
        assert [each.value for each in consumer] == [b"held"] * partitions


def test_a_reverse_reader_waits_for_an_open_transaction(quorumlog_kafka, wire):
    topic, producer = quorumlog_kafka.topic(), Transactional(wire)
    written = fill(wire, topic)
    producer.write(topic, Record(b"open", b"k"))
    wire.produce(topic, batch(Record(b"plain", b"k")))
    with quorumlog_kafka.client().consumer(topic, reverse=True) as consumer:
        assert consumer.getmany(timeout_ms=600) == []
        producer.abort()
        assert texts(consumer) == [["k", "plain"], *written[::-1]]


@pytest.mark.long
def test_a_queue_and_a_group_reach_the_end_past_markers(quorumlog_kafka, wire):
    client, topic, producer = quorumlog_kafka.client(), quorumlog_kafka.topic(), Transactional(wire)
    with (
        client.queue(topic, group="workers") as queue,
        client.consumer(topic, group_id="readers") as consumer,
    ):
        producer.write(topic, b"job")
        assert consumer.getmany(timeout_ms=300) == []
        assert client.describe_group("workers").members
        producer.commit()
        producer.write(topic, b"aborted")
        producer.abort()
        job = next(queue)
        assert job.record.value == next(consumer).value == b"job"
        job.ack()

        def is_done(group):
            assert consumer.getmany(timeout_ms=100) == []
            return [each.offset for each in client.describe_group(group).partitions] == [4]

        eventually(lambda: is_done("workers"))
        eventually(lambda: is_done("readers"))


def test_a_table_writes_conditionally_between_transactions(quorumlog_kafka, wire):
    client, producer = quorumlog_kafka.client(), Transactional(wire)
    client.create_topic("accounts", config={"cleanup": "compact"})
    with client.table("accounts") as table:
        for number in range(4):
            producer.write("accounts", Record(b"%d" % number, b"balance"))
            assert producer.end(number % 2 == 0) == 0
            # The first attempt may use a value that the table has not caught up with.
            table.update(b"balance", lambda value: (value or b"") + b"+")
        assert table.get(b"balance") == b"2++"


def test_copy_skips_aborted_records_and_resumes(quorumlog_kafka, wire):
    topic = quorumlog_kafka.topic()
    command = *COMMAND, "copy", quorumlog_kafka.servers, topic, "--as", "copy", "-s", quorumlog_kafka.servers
    written = []
    for _ in range(2):
        written += fill(wire, topic)
        CHECKOUT.python(*command)
        assert read(quorumlog_kafka.client(), "copy") == written


def test_a_restore_omits_an_open_or_aborted_record(quorumlog_kafka, wire, tmp_path):
    topic, servers = quorumlog_kafka.topic(), quorumlog_kafka.servers
    written, producer, client = fill(wire, topic), Transactional(wire), quorumlog_kafka.client()
    producer.write(topic, Record(b"open", b"key 0"))
    commit_an_offset(wire, topic, producer)
    backup = str(tmp_path / "backup")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(CHECKOUT.python, *COMMAND, "backup", backup, "-s", servers)
        eventually(lambda: records_out(quorumlog_kafka, topic) or running.done())
        producer.abort()
        running.result()
    CHECKOUT.python(*COMMAND, "restore", backup, "--topic", topic, "--as", "restored", "-s", servers)
    assert read(client, "restored") == written
    CHECKOUT.python(*COMMAND, "restore", backup, "--to", str(tmp_path / "log"), "--node-id", "n1")
    with quorumlog.open(tmp_path / "log") as log:
        assert read(log, topic) == written
        assert not any(each.open_since_ms for each in log.list_producers())
        log.delete_group("kafka")  # it has no pending offset


def test_an_offline_backup_has_aborted_records_that_a_restore_omits(quorumlog_kafka_cluster, tmp_path):
    cluster, backup = quorumlog_kafka_cluster, str(tmp_path / "backup")
    leader, topic = cluster.wait_leader(), cluster.topic()
    with Wire(cluster.kafka_address(leader)) as wire:
        written = fill(wire, topic)
        Transactional(wire).write(topic, Record(b"open", b"key 0"))
    cluster.stop(leader)
    CHECKOUT.python(*COMMAND, "backup", backup, "--data", str(cluster._directory / leader))
    restore = *COMMAND, "restore", backup, "--topic", topic, "--as", "restored", "-s", cluster.servers
    CHECKOUT.python(*restore)
    assert read(cluster.client(), "restored") == written


def test_redacting_an_aborted_record_keeps_the_committed_value(quorumlog_kafka, wire):
    client, producer = quorumlog_kafka.client(), Transactional(wire)
    wire.create("users", configs=COMPACT)
    wire.produce("users", batch(Record(b"committed", b"k")))
    producer.write("users", Record(b"secret", b"k"))
    with pytest.raises(errors.InvalidRequest, match="open Kafka transaction"):
        client.redact("users", 0, 1)
    producer.abort()
    client.redact("users", 0, 1)
    assert read(client, "users") == [["k", "committed"]]
    assert b"secret" not in wire.fetch("users").records


def test_redacting_a_key_includes_its_aborted_and_open_records(quorumlog_kafka, wire):
    client, topic, producer = quorumlog_kafka.client(), quorumlog_kafka.topic(), Transactional(wire)
    wire.produce(topic, batch(Record(b"secret, committed", b"k")))
    producer.write(topic, Record(b"secret, aborted", b"k"))
    producer.abort()
    producer.write(topic, Record(b"secret, open", b"k"), Record(b"kept", b"other"))
    assert client.redact_key(topic, b"k") == 3
    producer.commit()
    assert read(client, topic) == [["other", "kept"]]
    assert b"secret" not in wire.fetch(topic).records


def test_a_record_limit_counts_only_committed_records(quorumlog_kafka, wire):
    client, topic = quorumlog_kafka.client(), quorumlog_kafka.topic()
    written = fill(wire, topic)
    Transactional(wire).write(topic, *[b"open"] * 10)
    client.alter_topic(topic, retention_records=3)
    eventually(lambda: wire.list_offset(topic, EARLIEST).offset)
    Transactional(wire)
    assert read(client, topic) == written[-3:]


@pytest.mark.long
def test_operators_see_an_open_transaction_and_can_abort_it(quorumlog_kafka, wire, capfd, caplog):
    topic, producer = quorumlog_kafka.topic(), Transactional(wire, "payments")
    for value, commits in ((b"kept", True), (b"dropped", False)):
        producer.write(topic, value)
        producer.end(commits)
    producer.write(topic, b"undecided")

    def browsed(query=""):
        found = json.loads(http(quorumlog_kafka, f"/topics/{topic}/records{query}"))["records"]
        return sorted((each["offset"], each.get("transaction")) for each in found)

    assert browsed() == browsed("?order=oldest") == [(0, None), (2, "aborted"), (4, "open")]
    assert metric(quorumlog_kafka, "kafka_open_transactions") == 1
    eventually(lambda: metric(quorumlog_kafka, "kafka_oldest_transaction_seconds") > 0)
    listed = CHECKOUT.python(*COMMAND, "producer", "ls", "-s", quorumlog_kafka.servers)
    assert "OPEN SINCE" in listed
    assert "payments" in listed

    assert quorumlog_kafka.client().describe_topic(topic).partitions[0].open_offset == 4
    assert main(["consume", topic, "-e", "--timeout-ms", "5500", "-s", quorumlog_kafka.servers]) == 0
    assert "wait for a Kafka transaction at offset 4" in capfd.readouterr().err
    assert main(["redact", topic, "0", "1", "--yes", "-s", quorumlog_kafka.servers]) == 0
    assert "transaction marker" in caplog.text

    quorumlog_kafka.client().forget_producer("payments")
    assert browsed()[-1] == (4, "aborted")
    assert metric(quorumlog_kafka, "kafka_oldest_transaction_seconds") == 0
    assert producer.end(True).name == "invalid_producer_id_mapping"
