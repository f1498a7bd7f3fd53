"""Appends Kafka batches to an embedded log, which has no listener, as the listener would."""

from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka import records
from quorumlog.proto.kafka.validation import checked
from quorumlog.proto.protocol import BATCH_BYTES_MAX


async def send_as_kafka(log, topic, outgoing, now_ms):
    """Return offset and Raft index of each record. Nothing is compressed: the model searches the disk."""
    raft_group, stored = log._link.listener._raft_group, {}
    for partition in sorted({each.partition for each in outgoing}):
        given = {position: each for position, each in enumerate(outgoing) if each.partition == partition}
        encoded = [
            records.encode_record(0, n, r.key, r.value, r.headers) for n, r in enumerate(given.values())
        ]
        body = records.encode_body(encoded, len(given), len(given) - 1, now_ms, now_ms)
        header, body = checked(memoryview(records.prefix(0, len(body), crc32c(body)) + body), BATCH_BYTES_MAX)
        topic_id = raft_group.machine.topics.named(topic).topic_id
        append = entry_pb2.Append(topic_id=topic_id, partition=partition, batch=header)
        proposal = proposal_of(raft_group, [entry_pb2.Operation(append=append)], (body,))
        committed = await raft_group.consensus.propose(proposal, 10)
        (appended,) = results_of(committed.result)
        stored |= {position: (appended.base_offset + n, committed.index) for n, position in enumerate(given)}
    return [stored[position] for position in range(len(outgoing))]
