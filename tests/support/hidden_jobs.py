"""Writes hidden jobs, as a client of 0.9.0 does below feature level 8 and for ten seconds afterwards."""

from typing import NamedTuple

from quorumlog.node.service.group.queue.timer_lanes import create_lanes
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.delays import TOPIC_HEADER, lane_of, topic_of
from tests.support.waiting import UNIT_S

TIMESTAMP_MS = 1_000  # of every job


class Sent(NamedTuple):
    topic: str
    partition: int
    offset: int


async def create_hidden_topic(client, raft_group, queue):
    """Create a queue and its hidden topic, as a leader of 0.9.0 does at level 7. Return the topic's name."""
    await client._connection.write(service_pb2.OpenDelaysRequest(group=queue, in_own_topic=True))
    name = topic_of(raft_group.machine.groups.named(queue).group_id)
    await create_lanes(raft_group, name, 10 * UNIT_S)
    await client.configure_group(queue, expires_after_ms=0)  # a leader sees the topic when the queue changes
    return name


async def send_hidden(client, hidden, topic, value, *, delay_ms, key=None, headers=()):
    """Send a job of `topic` through the topic `hidden`."""
    record = Record(value, key, (*headers, (TOPIC_HEADER, topic.encode())), TIMESTAMP_MS)
    header, body = encode_batch([record])
    header.last_timestamp_ms += delay_ms
    batch = service_pb2.TopicBatch(topic=hidden, partition=lane_of(delay_ms), header=header, body=body)
    request = service_pb2.ProduceRequest(batches=[batch])
    (result,) = (await client._connection.call(request, write=True)).results
    assert not result.HasField("failure"), result.failure
    return Sent(hidden, batch.partition, result.base_offset)
