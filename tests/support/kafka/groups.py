"""Members and offset requests of classic Kafka groups."""

from __future__ import annotations

from confluent_kafka import Consumer, TopicPartition

from tests.support.kafka.clients import GROUP, TIMEOUT_S


class Member:
    """A confluent-kafka consumer that commits only when told to."""

    def __init__(self, cluster, topic, settings):
        defaults = {
            "bootstrap.servers": cluster.bootstrap_servers,
            "group.id": GROUP,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "heartbeat.interval.ms": 100,
            "fetch.wait.max.ms": 100,
        }
        self.consumer = Consumer(defaults | {key.replace("_", "."): each for key, each in settings.items()})
        self.topic, self.is_open = topic, True
        self.read, self.errors, self.revoked, self.assignments = [], [], [], 0
        if topic is not None:
            self.consumer.subscribe([topic], on_assign=self._assigned, on_revoke=self._revoked)

    def _assigned(self, _consumer, _partitions):
        self.assignments += 1

    def _revoked(self, _consumer, partitions):
        self.revoked += [each.partition for each in partitions]

    @property
    def partitions(self):
        return {each.partition for each in self.consumer.assignment()}

    def poll(self):
        for message in self.consumer.consume(100, 0.01):
            if message.error():
                self.errors.append(message.error())
            else:
                self.read.append((message.partition(), message.offset()))

    def commit(self, offset, partition=0, topic=None, **metadata):
        offsets = [TopicPartition(topic or self.topic, partition, offset, **metadata)]
        (result,) = self.consumer.commit(offsets=offsets, asynchronous=False)
        assert result.error is None

    def committed(self, partition=0, topic=None):
        (found,) = self.consumer.committed([TopicPartition(topic or self.topic, partition)], TIMEOUT_S)
        assert found.error is None
        return found.offset

    def close(self):
        if self.is_open:
            self.is_open = False
            self.consumer.close()


def join(wire, member_id="", instance_id=None, session_ms=30_000):
    """Send a JoinGroup that needs no second request for its member id."""
    wire.send(
        "JoinGroup",
        5 if instance_id else 3,
        group_id=GROUP,
        member_id=member_id,
        group_instance_id=instance_id,
        session_timeout=session_ms,
        rebalance_timeout=30_000,
        protocol_type="raw",
        protocols=[{"name": "only", "metadata": b"metadata"}],
    )


def commit(wire, topic, offset, member_id="", generation_id=-1, group_id=GROUP, metadata="", **fields):
    partition = {"partition_index": 0, "committed_offset": offset, "committed_metadata": metadata}
    fields |= {"group_id": group_id, "member_id": member_id, "generation_id_or_member_epoch": generation_id}
    response = wire.call("OffsetCommit", 8, topics=[{"name": topic, "partitions": [partition]}], **fields)
    return response.topics[0].partitions[0].error_code


def fetch_offsets(wire, version, topics, group=GROUP):
    """Return the error of the group, and topic, partition, offset and error of each entry."""
    asked = [{"name": name, "partition_indexes": numbers} for name, numbers in (topics or {}).items()]
    request = {"group_id": group, "topics": None if topics is None else asked}
    response = wire.call("OffsetFetch", version, **request, groups=[request])
    response = response.groups[0] if version >= 8 else response
    return getattr(response, "error_code", 0), [
        (topic.name, each.partition_index, each.committed_offset, each.error_code)
        for topic in response.topics
        for each in topic.partitions
    ]
