"""Leader epochs agree across Metadata, batches and OffsetForLeaderEpoch, and never fall."""

import asyncio
import shutil
import time
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition
from kio.schema.errors import ErrorCode

from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses
from quorumlog.node.machine.leader_epochs import NO_EPOCH, RESTORE_INDEX_GAP, STARTS_MAX, LeaderEpochs
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import ENCODING_MERGED
from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.restores import cli, send
from tests.support.kafka.wire import LATEST, Wire, batch, batches_of, errors_of, fetching, roles
from tests.support.node.fixtures import start_node  # noqa: F401
from tests.support.node.merged_batches import archive
from tests.support.waiting import eventually


def epoch_of(wire):
    return wire.describe("t").partitions[0].leader_epoch


def end_of(wire, epoch, current=-1):
    query = {"partition": 0, "leader_epoch": epoch, "current_leader_epoch": current}
    (topic,) = wire.call("OffsetForLeaderEpoch", 4, topics=[{"topic": "t", "partitions": [query]}]).topics
    (found,) = topic.partitions
    return found.error_code or (found.leader_epoch, found.end_offset)


def fetch_error(wire, current):
    request = fetching("t", {0: 0})
    request["topics"][0]["partitions"][0]["current_leader_epoch"] = current
    return wire.call("Fetch", 12, **request).responses[0].partitions[0].error_code


def test_every_node_knows_where_each_epoch_ends(quorumlog_kafka_cluster):
    cluster, client, epochs = quorumlog_kafka_cluster, quorumlog_kafka_cluster.client(), []
    client.create_topic("t")
    for count in 3, 0, 40, 1:
        client.transfer_leadership()
        with Wire(cluster.kafka_address(roles(cluster)[0])) as wire:
            epochs.append(epoch_of(wire))
            for _ in range(count):
                assert wire.produce("t", batch(b"a", b"b")).error_code == ErrorCode.none
    first, empty, third, last = epochs
    assert first < empty < third < last
    for node in cluster.node_ids:
        with Wire(cluster.kafka_address(node)) as wire:
            assert epoch_of(wire) == last
            assert [end_of(wire, each) for each in (first, third, last)] == [
                (first, 6),
                (third, 86),
                (last, 88),
            ]
            assert (end_of(wire, 0)[1], end_of(wire, empty)[1]) == (0, 6)
            assert end_of(wire, -1) == end_of(wire, last + 1) == (-1, -1)
            assert [each.epoch for each in batches_of(wire.fetch("t"))] == [first] * 3 + [third] * 40 + [last]
            assert end_of(wire, first, third) == fetch_error(wire, third) == ErrorCode.fenced_leader_epoch
            assert (
                end_of(wire, first, last + 1) == fetch_error(wire, last + 1) == ErrorCode.unknown_leader_epoch
            )
            assert fetch_error(wire, last) == ErrorCode.none


async def test_an_epoch_can_end_inside_a_merged_batch(start_node):  # noqa: F811
    address, epochs = free_addresses(1)[0].client, []

    def ask(question):
        with Wire(address) as wire:
            return question(wire)

    node = await start_node(kafka__listen=address, log__reclaim_within="1s")
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("t")
        for _ in range(3):
            node.engine.lead()
            for _ in range(4):
                await producer.send("t", b"x")
            epochs.append(await asyncio.to_thread(ask, epoch_of))
        await archive(client, "t")
    assert len((await node.fetch("t", 0, encodings=[ENCODING_MERGED])).batches) == 1
    found = await asyncio.to_thread(ask, lambda wire: [end_of(wire, each) for each in epochs])
    assert found == list(zip(epochs, (4, 8, 12), strict=True))


def test_after_each_restore_the_epoch_is_higher_and_a_consumer_returns_to_the_end_of_the_backup(tmp_path):
    data, read = tmp_path / "cluster" / "n1", []
    with KafkaCluster(tmp_path / "cluster", 1) as cluster:
        servers, client = cluster.bootstrap_servers, cluster.client()
        client.create_topic("t")
        send(client, b"old", 2)
        cli("-s", cluster.servers, "backup", "create", tmp_path / "backups")
        settings = {"bootstrap.servers": servers, "group.id": "g", "enable.auto.commit": False}
        with closing(Consumer(settings | {"reconnect.backoff.max.ms": 200})) as consumer:

            def has_read(values):
                read.extend(each.value() for each in consumer.consume(100, 0.05) if not each.error())
                return read[-len(values) :] == values

            consumer.assign([TopicPartition("t", 0, 0)])
            lost = send(client, b"lost", 4)
            eventually(lambda: has_read(lost))
            for count in 8, 12:
                with Wire(servers) as wire:
                    before = epoch_of(wire)
                cluster.kill("n1")
                shutil.rmtree(data)
                time.sleep(2)  # a restored epoch follows the clock, which must outrun the elections
                cli("restore", tmp_path / "backups", "--to", tmp_path / "hidden" / "n1", "--node-id", "n1")
                with KafkaCluster(tmp_path / "hidden", 1) as hidden, Wire(hidden.bootstrap_servers) as wire:
                    eventually(lambda before=before, wire=wire: epoch_of(wire) > before)
                    new = send(hidden.client(), b"new-%d" % count, count)
                    assert end_of(wire, before) == (before, 2)
                shutil.move(tmp_path / "hidden" / "n1", data)
                cluster.start("n1")
                eventually(lambda new=new: has_read(new))
    assert len(read) == 2 + 4 + 8 + 12


def test_the_history_is_bounded_and_survives_a_snapshot():
    epochs, loaded, snapshot = LeaderEpochs(None), LeaderEpochs(None), entry_pb2.StateSnapshot()
    for index in range(10, 10_000):
        epochs.record(index, index // 10, 0)
    epochs.save()(snapshot)
    loaded.load(snapshot)()
    assert len(loaded.starts) == STARTS_MAX
    assert [loaded.of_entry(each) for each in (9, 10, 500, 9_989, 9_990)] == [NO_EPOCH, 1, 1, 998, 999]


@pytest.mark.parametrize("time_ms", [0, 2**62])
def test_a_restore_raises_the_epoch_within_31_bits_whatever_the_clock_says(time_ms):
    epochs = LeaderEpochs(None)
    epochs.record(5, 70, 0)
    epochs.record(index := 6 + RESTORE_INDEX_GAP, 1, time_ms)
    assert 65_536 < epochs.of_term(1, index) == epochs.of_term(2, index) - 1 < 2**31 - 10**8


def test_leader_epochs_rise_and_that_of_metadata_is_never_fenced(quorumlog_kafka_cluster):
    """A fenced client refreshes its metadata, and would retry forever if that epoch were refused too."""
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    _, follower = roles(cluster)
    with Wire(cluster.kafka_address(follower)) as wire:
        before = wire.describe(name).partitions[0].leader_epoch
        cluster.client().transfer_leadership(follower)
        after = wire.describe(name).partitions[0].leader_epoch
        assert after > before
        for epoch, errors in (before, {"fenced_leader_epoch"}), (after, set()), (0, set()), (-1, set()):
            partition = {"current_leader_epoch": epoch, "last_fetched_epoch": epoch, "timestamp": LATEST}
            topics = [{"topic": name, "name": name, "partitions": [partition]}]
            assert errors_of(wire.call("Fetch", 12, topics=topics)) == errors
            assert errors_of(wire.call("ListOffsets", 7, topics=topics)) == errors
