"""Kafka batches, built and read by kafka-python: an oracle that shares no code with ours."""

from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from quorumlog.proto.kafka.validation import checked


def kafka_batch(records, codec=0, producer=(-1, -1, -1)):
    """Return header and body as a node stores them. `producer`: id, epoch and sequence."""
    builder = DefaultRecordBatchBuilder(2, codec, False, *producer, 1 << 30)
    for offset, each in enumerate(records):
        builder.append(offset, each.timestamp_ms, each.key, each.value, list(each.headers))
    return checked(memoryview(bytes(builder.build())), 1 << 30)


def read_kafka(data):
    """Return offset, timestamp, key, value and headers of the records that a consumer would deliver."""
    found, batches = [], MemoryRecords(data)
    while (batch := batches.next_batch()) is not None:
        assert batch.validate_crc()
        if not batch.is_control_batch:
            found += [(r.offset, r.timestamp, r.key, r.value, tuple(r.headers)) for r in batch]
    return found
