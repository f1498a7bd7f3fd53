"""The calls of a schema registry such as Karapace. No registry itself runs here."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tests.support.kafka.clients import TIMEOUT_S, Confluent
from tests.support.kafka.wire import Wire, batch, errors_of, records_of
from tests.support.waiting import eventually

TOPIC, GROUP = "_schemas", "schema-registry"
COMPACTED_AT_ONCE = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000", "delete.retention.ms": "0"}


def elect_primary(wire):
    """Join the registry's group, whose metadata and assignment are JSON, and stay in it."""
    identity, primary = b'{"host": "registry", "port": 8081}', b'{"primary": "registry"}'
    assert not errors_of(wire.call("FindCoordinator", 1, key=GROUP))
    request = {"group_id": GROUP, "session_timeout": 30_000, "rebalance_timeout": 30_000}
    protocols = [{"name": "v0", "metadata": identity}]
    joined = wire.call("JoinGroup", 2, protocol_type="sr", protocols=protocols, **request)
    assert (joined.leader, [each.metadata for each in joined.members]) == (joined.member_id, [identity])
    member = {"group_id": GROUP, "generation_id": joined.generation_id, "member_id": joined.member_id}
    assignments = [{"member_id": joined.member_id, "assignment": primary}]
    assert wire.call("SyncGroup", 1, assignments=assignments, **member).assignment == primary
    assert not errors_of(wire.call("Heartbeat", 1, **member))


@pytest.mark.long
def test_a_registry_elects_a_primary_and_reads_up_to_an_old_last_tombstone(quorumlog_kafka):
    servers = quorumlog_kafka.bootstrap_servers
    admin = AdminClient({"bootstrap.servers": servers})
    admin.create_topics([NewTopic(TOPIC, 1, 1, config=COMPACTED_AT_ONCE)])[TOPIC].result(TIMEOUT_S)
    with Wire(servers) as wire:
        elect_primary(wire)
        written = [(b"a", b"schema"), (b"b", b"schema"), (b"c", b"schema"), (b"b", None), (b"c", None)]
        Confluent().produce(servers, TOPIC, written, idempotent=False)
        other = quorumlog_kafka.topic()
        wire.produce(other, batch(b"value"))
        quorumlog_kafka.client().redact(other, 0, 0)  # seals the segment, so that it can be compacted
        eventually(lambda: b"b" not in [each.key for each in records_of(wire.fetch(TOPIC))])

    settings = {"bootstrap.servers": servers, "group.id": "reader", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings | {"enable.auto.commit": False})) as consumer:
        consumer.subscribe([TOPIC])
        assert consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), TIMEOUT_S) == (0, 5)
        read = [(each.offset(), each.key(), each.value()) for each in consumer.consume(2, TIMEOUT_S)]
    assert read == [(0, b"a", b"schema"), (4, b"c", None)]
