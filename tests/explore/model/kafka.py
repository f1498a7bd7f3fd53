"""Writes and reads Kafka batches in an embedded log, which has no listener, as the listener would."""

import asyncio
import gzip
from types import SimpleNamespace

from kafka.record import MemoryRecords

from quorumlog.node.kafka.batches import Framing, framed, framing_us
from quorumlog.node.machine.producer.kafka_transactions import EXHAUSTED_EPOCH
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka import records
from quorumlog.proto.kafka.validation import checked
from quorumlog.proto.protocol import BATCH_BYTES_MAX

_NO_TIMEOUT_MS = 2**31 - 1
_GZIP = 1


def raft_group_of(log):
    return log._link.listener._raft_group


async def propose(log, *bodies, **operation):
    """Return the Raft index and the result of one operation."""
    proposal = proposal_of(raft_group_of(log), [entry_pb2.Operation(**operation)], bodies)
    committed = await raft_group_of(log).consensus.propose(proposal, 10)
    return committed.index, *results_of(committed.result)


async def send_as_kafka(log, topic, outgoing, now_ms, transactional_id="", *, is_gzipped=False):
    """Return offset and Raft index of each record."""
    machine, stored = raft_group_of(log).machine, {}
    topic_id = machine.topics.named(topic).topic_id
    for partition in sorted({each.partition for each in outgoing}):
        given = {position: each for position, each in enumerate(outgoing) if each.partition == partition}
        encoded = [
            records.encode_record(0, n, r.key, r.value, r.headers) for n, r in enumerate(given.values())
        ]
        body = records.encode_body(encoded, len(given), len(given) - 1, now_ms, now_ms)
        if transactional_id:
            producer = machine.kafka_transactions.named(transactional_id)
            stream = producer.streams.get((topic_id, partition))
            ids = producer.producer_id, producer.epoch, stream.next_sequence if stream else 0
            head = records.HEAD.pack(records.TRANSACTIONAL, *records.head_of(body)[1:4], *ids, len(given))
            body = head + body[len(head) :]
        if is_gzipped:
            head = records.head_of(body)
            packed = gzip.compress(body[records.HEAD.size :], mtime=0)
            body = records.HEAD.pack(*head._replace(attributes=head.attributes | _GZIP)) + packed
        header, body = checked(memoryview(records.prefix(0, len(body), crc32c(body)) + body), BATCH_BYTES_MAX)
        place = {"topic_id": topic_id, "partition": partition, "transactional_id": transactional_id}
        index, appended = await propose(log, body, append={"batch": header, **place})
        stored |= {position: (appended.base_offset + n, index) for n, position in enumerate(given)}
    return [stored[position] for position in range(len(outgoing))]


async def add_partitions(log, name, topic, partitions):
    """Begin or extend a transaction. Its id may be new, expired, or fenced by a restore."""
    machine = raft_group_of(log).machine
    if (producer := machine.kafka_transactions.named(name)) is None or producer.epoch == EXHAUSTED_EPOCH:
        await end_transaction(log, name, "fence")
    added = [{"topic_id": machine.topics.named(topic).topic_id, "partition": each} for each in partitions]
    await propose(log, add_to_transaction={"sender": _sender(log, name), "partitions": added})


async def end_transaction(log, name, ending):
    """Return the Raft index of the markers. Every ending but "commit" aborts."""
    if ending == "fence":
        while not raft_group_of(log).machine.birth_id:  # noqa: ASYNC110 - a Kafka client would retry
            await asyncio.sleep(0.01)
        operation = {"init_transactions": {"name": name, "timeout_ms": _NO_TIMEOUT_MS}}
    elif ending == "forget":
        operation = {"abort_transaction": {"name": name, "forgets": True}}
    else:
        operation = {"end_transaction": {"sender": _sender(log, name), "commits": ending == "commit"}}
    return (await propose(log, **operation))[0]


def _sender(log, name):
    machine = raft_group_of(log).machine
    producer = machine.kafka_transactions.named(name)
    ids = {"producer_id": producer.producer_id, "epoch": producer.epoch}
    return {"name": name, "known_index": machine.applied_index, **ids}


async def fetch_as_kafka(log, topic, partition, isolation, max_bytes):
    """Return the records that a Kafka consumer gets, and the offset at which it waits."""
    raft_group, found = raft_group_of(log), []
    place = TopicPartition(raft_group.machine.topics.named(topic), partition)
    offset = place.partition.start_offset
    while selected := await raft_group.reader.select(place, offset, max_bytes, isolation):
        batches, first = await raft_group.encoder.batches(selected), offset
        is_end = selected.next_offset == isolation.end_of(place.partition)
        framing = Framing(12, False, lambda _: 0, 0)
        async with raft_group.conversions.reads.permit(framing_us(batches)) as permit:
            pieces = await framed(batches, offset, selected.next_offset, is_end, max_bytes, framing, permit)
        for batch in MemoryRecords(b"".join(pieces)):
            found += [_record(each) for each in batch if each.offset >= first and not batch.is_control_batch]
            offset = batch.next_offset
        assert offset > first, f"{topic}/{partition}: a Kafka consumer is stuck at offset {first}"
    return found, offset


def _record(read):
    return SimpleNamespace(offset=read.offset, key=read.key, value=read.value, headers=tuple(read.headers))
