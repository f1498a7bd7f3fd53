"""A planned change of the leader loses no record of a producer with acks=0."""

import select
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.kafka.wire import Record, Wire, batch, production, records_of, roles
from tests.support.waiting import eventually


def send_until(wire, is_done):
    sent = []
    while not sent or not is_done():
        sent.append(b"%d" % len(sent))
        wire.send("Produce", 9, **production("t", batch(sent[-1])) | {"acks": 0})
        time.sleep(0.0005)
    return sent


def stored(client, count):
    eventually(lambda: client.end_offsets("t")[0] >= count)
    with client.consumer("t", end="latest", consistency="linearizable") as consumer:
        return [each.value for each in consumer]


def test_writes_keep_their_order_while_leadership_leaves_and_returns(quorumlog_kafka_cluster):
    cluster, client = quorumlog_kafka_cluster, quorumlog_kafka_cluster.client()
    client.create_topic("t")
    leader, follower = roles(cluster)

    def transfer():
        for target in follower, leader, follower, leader:
            time.sleep(0.1)
            client.transfer_leadership(target)

    with Wire(cluster.kafka_address(leader)) as wire, ThreadPoolExecutor() as pool:
        transfers = pool.submit(transfer)
        sent = send_until(wire, transfers.done)
    transfers.result()
    assert stored(client, len(sent)) == sent


@pytest.mark.long
def test_a_stopping_leader_serves_writes_until_the_producer_disconnects(quorumlog_kafka_cluster):
    cluster, client = quorumlog_kafka_cluster, quorumlog_kafka_cluster.client()
    client.create_topic("t")
    leader, _ = roles(cluster)
    with ThreadPoolExecutor() as pool, Wire(cluster.kafka_address(leader)) as wire:
        sent = send_until(wire, lambda: True)
        assert stored(client, 1) == sent
        pool.submit(cluster.stop, leader)
        sent += send_until(wire, lambda: select.select([wire.socket], [], [], 0)[0])
        assert wire.is_closed()
        sent += send_until(wire, lambda: True)  # this one crosses the node's notice
    assert stored(client, len(sent)) == sent


def test_a_follower_forwards_the_batch_of_a_producer_that_has_left(quorumlog_kafka_cluster):
    cluster, client = quorumlog_kafka_cluster, quorumlog_kafka_cluster.client()
    client.create_topic("t")
    leader, follower = roles(cluster)
    record = Record(bytes(500_000), b"key", 7, (("null", None),), 0)
    with Wire(cluster.kafka_address(follower)) as wire:
        wire.send("Produce", 9, **production("t", batch(record, codec=4)) | {"acks": 0})
    with Wire(cluster.kafka_address(leader)) as wire:
        assert eventually(lambda: records_of(wire.fetch("t"))) == [record]
