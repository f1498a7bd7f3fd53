"""A node without a leader sends its clients to the other members, and harms none while those are down."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.clients import TIMEOUT_S
from tests.support.kafka.exactly_once_worker import retried
from tests.support.kafka.outages import only, wait_isolated
from tests.support.kafka.wire import Wire, batch, errors_of, production, roles
from tests.support.waiting import eventually


def as_librdkafka(address):
    wire = Wire(address)
    wire.call("ApiVersions", 3, client_software_name="librdkafka")
    return wire


def as_kafka_go(address):
    wire = Wire(address)
    wire.call("ApiVersions", 0)
    return wire


def named_leader(wire, topic, version=12):
    """Return the address of the partition's leader in a Metadata response, or None."""
    response = wire.call("Metadata", version, topics=[{"name": topic}])
    (partition,) = response.topics[0].partitions
    addresses = {each.node_id: f"{each.host}:{each.port}" for each in response.brokers}
    assert response.controller_id in addresses
    assert errors_of(response) == ({"leader_not_available"} if partition.leader_id == -1 else set())
    return addresses.get(partition.leader_id)


def test_a_cut_off_follower_names_its_last_leader(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    topic, (leader, follower) = cluster.topic(), roles(cluster)
    cluster.isolate(follower)
    wait_isolated(cluster, follower)
    with as_kafka_go(cluster.kafka_address(follower)) as wire:
        assert named_leader(wire, topic, 8) == cluster.kafka_address(leader)
        assert wire.is_closed()
    with as_librdkafka(cluster.kafka_address(follower)) as wire:
        assert named_leader(wire, topic) == cluster.kafka_address(leader)
        assert not errors_of(wire.call("ApiVersions", 3, client_software_name="librdkafka"))
        # A new idempotent producer would otherwise keep asking this node for its id.
        assert errors_of(wire.call("InitProducerId", 4)) == {"coordinator_load_in_progress"}
        assert wire.is_closed()


def test_a_cut_off_leader_sends_its_clients_to_the_other_members(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    topic, (leader, _) = cluster.topic(), roles(cluster)
    address = cluster.kafka_address(leader)
    others = set(cluster.bootstrap_servers.split(",")) - {address}
    cluster.isolate(leader)
    wait_isolated(cluster, leader)
    with as_kafka_go(address) as wire:
        assert named_leader(wire, topic, 8) in others
        assert wire.is_closed()
    with as_librdkafka(address) as wire:
        assert named_leader(wire, topic) is None
        eventually(lambda: named_leader(wire, topic) in others)
        response = wire.call("Produce", 11, **production(topic, batch(b"v")))
    (result,) = response.responses[0].partition_responses
    assert errors_of(response) == {"not_leader_or_follower"}
    assert (result.current_leader.leader_id, response.node_endpoints) == (-1, ())


@pytest.mark.parametrize("version", [7, 10])
def test_a_follower_reports_no_leader_once_if_librdkafka_keeps_writing_to_it(
    quorumlog_kafka_cluster, version
):
    cluster = quorumlog_kafka_cluster
    topic, (leader, follower) = cluster.topic(), roles(cluster)
    with as_librdkafka(cluster.kafka_address(follower)) as wire:

        def is_detached():
            assert (
                wire.produce(topic, batch(b"v"), version=version).error_code.name == "not_leader_or_follower"
            )
            return named_leader(wire, topic) is None

        assert not is_detached()
        eventually(is_detached)
        assert named_leader(wire, topic) == cluster.kafka_address(leader)


class Worker:
    """A transactional producer of confluent-kafka with its default settings, which also commits offsets."""

    def __init__(self, servers, topic, name):
        self.errors, self.topic = [], topic
        consumer = Consumer({"bootstrap.servers": servers, "group.id": name})
        self._group = consumer.consumer_group_metadata()
        consumer.close()
        self.producer = Producer(
            {"bootstrap.servers": servers, "transactional.id": name, "error_cb": self.errors.append}
        )
        self.producer.init_transactions(TIMEOUT_S)

    def commit(self):
        producer, offsets = self.producer, [TopicPartition(self.topic, 0, 0)]
        while True:
            producer.begin_transaction()
            try:
                producer.produce(self.topic, b"v")
                retried(producer.send_offsets_to_transaction, offsets, self._group, TIMEOUT_S)
                return retried(producer.commit_transaction, TIMEOUT_S)
            except KafkaException as failure:
                if not failure.args[0].txn_requires_abort():
                    raise
                retried(producer.abort_transaction, TIMEOUT_S)

    def named_leader(self):
        """Return the leader's id in a new Metadata response. Fails if all brokers have counted as down."""
        leader = self.producer.list_topics(self.topic, TIMEOUT_S).topics[self.topic].partitions[0].leader
        self.producer.poll(0)
        assert KafkaError._ALL_BROKERS_DOWN not in [each.code() for each in self.errors]
        return leader


@pytest.mark.parametrize("survivor", ["leader", "follower"])
def test_a_transactional_worker_keeps_its_brokers_while_two_nodes_are_down(quorumlog_kafka_cluster, survivor):
    """The hang is a race that begins when librdkafka counts all brokers as down, so this checks for that."""
    cluster = quorumlog_kafka_cluster
    worker, tried = Worker(cluster.bootstrap_servers, cluster.topic(), "worker"), set()
    worker.commit()

    def has_tried_both():
        tried.add(worker.named_leader())
        return len(tried - {-1}) == 2

    with only(cluster, roles(cluster)[survivor == "follower"]):
        eventually(has_tried_both, "the worker is sent to both stopped nodes")
    worker.commit()


def write_through(addresses, topic, *, is_idempotent):
    """Write one record with a new producer for each bootstrap address."""

    def write(address):
        errors, producer = [], Producer({"bootstrap.servers": address, "enable.idempotence": is_idempotent})
        producer.produce(topic, b"v", on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        return errors

    with ThreadPoolExecutor(len(addresses)) as pool:
        assert list(pool.map(write, addresses)) == [[None]] * len(addresses)


@pytest.mark.long
def test_new_idempotent_producers_leave_a_cut_off_follower(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    topic, (_, follower) = cluster.topic(), roles(cluster)
    cluster.isolate(follower)
    wait_isolated(cluster, follower)
    write_through([cluster.kafka_address(follower)] * 12, topic, is_idempotent=True)


@pytest.mark.long
def test_librdkafka_leaves_a_minority_that_has_the_former_leader(tmp_path):
    """The follower's last leader is no help here, and the client can stay connected to both."""
    with KafkaCluster(tmp_path, 5) as cluster:
        topic, minority = cluster.topic(), roles(cluster)
        cluster.partition(minority, set(cluster.node_ids) - set(minority))
        for each in minority:
            wait_isolated(cluster, each)
        write_through([cluster.kafka_address(each) for each in minority] * 4, topic, is_idempotent=False)
