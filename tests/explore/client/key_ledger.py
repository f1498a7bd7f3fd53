"""What the model of keys has written to a topic, and what a plain scan of it finds."""

from dataclasses import dataclass, field

from quorumlog.client import OffsetOutOfRange
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED
from quorumlog.proto.service_pb2 import FetchRequest
from tests.explore.model.forks import remote_offsets
from tests.support.node.fetch_stream import next_offset_of, records_in

PATIENCE_S = 30


@dataclass(eq=False)
class Written:
    """A record. Its `traits` are the situations in which a read by key can meet it."""

    key: bytes | None
    value: bytes | None
    partition: int
    offset: int
    order: tuple  # when it was written: the step, the Raft index, the partition and the offset
    traits: set = field(default_factory=set)
    seen: object = None  # as a scan has returned it
    was_missed: bool = False  # by a later scan

    def __repr__(self):
        time_ms = self.seen and self.seen.append_time_ms
        return f"<{self.partition}/{self.offset} at {time_ms}, {self.order[:2]}, {sorted(self.traits)}>"


class Ledger:
    def __init__(self, name, topic_id, partitions):
        self.name, self.topic_id, self.partitions = name, topic_id, partitions
        self.written = {}  # by partition and offset
        self.present = set()  # at the last scan
        self.starts = {}  # by partition, at the last scan

    def of_key(self, key, among=None):
        """Return the key's records that the last scan has found, in the order of the writes."""
        found = self.present if among is None else among
        return sorted((each for each in found if each.key == key), key=lambda each: each.order)

    def identify(self, record):
        """Return the Written of a record that a read by key has returned, and check all its fields."""
        written = self.written[record.partition, record.offset]
        assert written.seen is not None, f"only a read by key finds {written}"
        fields = record.offset, record.timestamp_ms, record.append_time_ms, record.key, record.value
        assert (*fields, tuple(record.headers)) == written.seen, f"{record} differs from {written.seen}"
        return written

    async def scan(self, log):
        """Read each partition with Log/Fetch, which knows no keys. Return the records."""
        found = set()
        for number in range(self.partitions):
            found |= await self._scan(log, number)
        for each in self.present - found:
            each.was_missed = True
            if not each.traits & {"trimmed", "redacted"}:
                each.traits.add("compacted")
        for each in found:
            if "compacted" in each.traits:
                each.traits = each.traits - {"compacted"} | {"undone"}
        for number, ranges in (await remote_offsets(log)).get(self.topic_id, {}).items():
            for each in found:
                if each.partition == number and any(each.offset in offsets for offsets in ranges):
                    each.traits.add("tiered")
        self.present = found
        return found

    async def _scan(self, log, number):
        found, offset = set(), 0
        while True:
            request = FetchRequest(topic=self.name, partition=number, offset=offset)
            request.encodings.extend((ENCODING_KAFKA, ENCODING_MERGED))
            try:
                fetched, _ = await log._link.call(Target("embedded"), request, PATIENCE_S)
            except OffsetOutOfRange as error:
                found, offset = set(), error.earliest
                continue
            for batch in fetched.batches:
                records = (each for each in records_in(batch) if each.offset >= offset)
                found |= {self._note(number, each, batch.header) for each in records}
            offset = max(offset, next_offset_of(fetched))
            if offset >= fetched.high_watermark:
                self.starts[number] = fetched.start_offset
                return found

    def _note(self, number, seen, header):
        written = self.written[number, seen.offset]
        assert (seen.key, seen.value) == (written.key, written.value)
        assert not written.traits & {"open", "aborted", "trimmed", "redacted"}, f"a scan finds {written}"
        written.seen = seen
        if header.encoding == ENCODING_MERGED:
            written.traits.add("merged")
        return written
