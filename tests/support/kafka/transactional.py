"""A transactional producer that sends one request at a time, and returns each error code."""

from collections import Counter

from tests.support.kafka.wire import batch, batches_of

TRANSACTIONAL = 0x10


class Transactional:
    """One instance of a transactional id. Replace `wire` to continue on another connection."""

    def __init__(self, wire, name="tx", timeout_ms=60_000):
        self.wire, self.name, self.timeout_ms = wire, name, timeout_ms
        self.producer_id = self.epoch = -1
        self.sequences = Counter()
        assert self.init() == 0

    @property
    def ids(self):
        return {"transactional_id": self.name, "producer_id": self.producer_id, "producer_epoch": self.epoch}

    def init(self, version=4):
        response = self.wire.call("InitProducerId", version, transaction_timeout=self.timeout_ms, **self.ids)
        if not response.error_code:
            self.producer_id, self.epoch = response.producer_id, response.producer_epoch
            self.sequences.clear()
        return response.error_code

    def add(self, topic, *partitions, version=3):
        """Return the error of each partition."""
        fields = self.ids | {"topics": [{"name": topic, "partitions": partitions or [0]}]}
        fields = {f"v3_and_below_{name}": value for name, value in fields.items()}
        (result,) = self.wire.call("AddPartitionsToTxn", version, **fields).results_by_topic_v3_and_below
        return [each.partition_error_code for each in result.results_by_partition]

    def produce(self, topic, *records, partition=0):
        producer = self.producer_id, self.epoch, self.sequences[topic, partition]
        made = batch(*records, producer=producer, attributes=TRANSACTIONAL)
        result = self.wire.produce(topic, made, partition, transactional_id=self.name)
        assert (result.base_offset == -1) == bool(result.error_code), result
        self.sequences[topic, partition] += 0 if result.error_code else len(records)
        return result.error_code

    def write(self, topic, *records, partition=0):
        """Add a partition to the transaction, and produce one batch to it."""
        assert self.add(topic, partition) == [0]
        assert self.produce(topic, *records, partition=partition) == 0

    def add_group(self, group, version=3):
        return self.wire.call("AddOffsetsToTxn", version, group_id=group, **self.ids).error_code

    def send_offset(self, group, topic, offset, partition=0, version=3, **fields):
        topics = [{"name": topic, "partitions": [{"partition_index": partition, "committed_offset": offset}]}]
        response = self.wire.call(
            "TxnOffsetCommit", version, group_id=group, topics=topics, **self.ids, **fields
        )
        return response.topics[0].partitions[0].error_code

    def end(self, commits, version=3):
        return self.wire.call("EndTxn", version, committed=commits, **self.ids).error_code

    def commit(self):
        assert self.end(True) == 0

    def abort(self):
        assert self.end(False) == 0


def read(wire, topic, partition=0, offset=0, isolation_level=1, **fields):
    """Fetch until a consumer would wait. Return the values, and the position that it has reached."""
    values = []
    while True:
        found = batches_of(wire.fetch(topic, offset, partition, isolation_level=isolation_level, **fields))
        if not found:
            return values, offset
        values += [
            each.value for one in found if not one.is_control for each in one.records if each.offset >= offset
        ]
        assert found[-1].next_offset > offset, "a response must advance the consumer"
        offset = found[-1].next_offset
