"""Fetches the records of queue jobs, and interprets their delay and expiry headers."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Any, Final

from quorumlog.client.base.errors import OffsetOutOfRange, Unavailable
from quorumlog.client.base.records import Record, RecordBatch
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.cursor import check_arrived, unreadable
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchError, ParsedBatch, readable_encodings
from quorumlog.proto.delays import EXPIRES_HEADER, QUEUE_HEADERS

_FETCH_BYTES: Final = 64 * 1024  # a node returns whole batches, and later ones may be for other workers
_KEPT_BYTES: Final = 24 << 20  # of memory; the response that is being read is kept whatever its size
_KEPT_RESPONSES: Final = 256  # they are searched one by one
_BATCH_BYTES: Final = 400  # of memory for a batch in a response, without its body

pb = service_pb2


class _Response:
    """Consecutive batches of one partition. Only the batch that was read last is kept decompressed."""

    def __init__(self, given: service_pb2.JobRange, response: service_pb2.FetchResponse, offset: int) -> None:
        """Wrap the response to a fetch at `offset`, and compute the range of offsets that it covers."""
        self.place = given.topic, given.topic_id, given.partition
        self._batches = response.batches
        self._ends = [each.base_offset + each.header.span for each in self._batches]
        self.offsets = range(min(offset, self._batches[0].base_offset), max(offset + 1, self._ends[-1]))
        self._stored_bytes = sum(each.header.body_size + _BATCH_BYTES for each in self._batches)
        self._parsed: tuple[int, ParsedBatch] | None = None  # with its position

    @property
    def memory_bytes(self) -> int:
        """The approximate memory use, in bytes."""
        return self._stored_bytes + (self._parsed[1].memory_bytes if self._parsed is not None else 0)

    def read(self, first: int, end: int) -> tuple[list[Record], int]:
        """Return the records in [first, end), from one batch at most, and the next offset to read.

        Raises QuorumlogError if the batch cannot be decoded.
        """
        position = bisect_right(self._ends, first)
        if position == len(self._ends):
            return [], first + 1
        topic, _, partition = self.place
        fetched = self._batches[position]
        base = fetched.base_offset
        if base >= end:
            return [], end
        try:
            if self._parsed is None or self._parsed[0] != position:
                self._parsed = None
                check_arrived(topic, partition, fetched)
                self._parsed = position, ParsedBatch(fetched.header, fetched.body)
            columns = self._parsed[1].between(first - base, end - base)
        except BatchError as error:
            raise unreadable(topic, partition, fetched, error) from error
        batch = RecordBatch(topic, partition, base, fetched.append_time_ms, columns, 0, len(columns))
        return list(batch.records()), min(end, self._ends[position])


class JobReader:
    """Fetches the records that the leader has assigned to this consumer, from any replica.

    Recent responses are cached, because the jobs of one large batch are assigned a few at a time.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._responses: list[_Response] = []  # the one used last is first
        self._memory_bytes = 0  # of them

    def read(self, given: service_pb2.JobRange, offset: int) -> tuple[list[Record], int] | None:
        """Return the job records in range `given` from `offset` to the batch's end, and the next offset.

        Returns None if the batch is not cached. Deleted records are omitted. Raises QuorumlogError.
        """
        response = next(self._having(given, offset), None)
        if response is None:
            return None
        self._responses.remove(response)
        self._memory_bytes -= response.memory_bytes
        found = response.read(
            offset, given.first + given.count
        )  # if it raises, the next attempt fetches again
        self._keep(response)
        return found

    async def fetch(self, given: service_pb2.JobRange, offset: int, token: bytes) -> int:
        """Fetch and cache the batch at `offset`. Return the offset to read next, skipping deleted records."""
        request = pb.FetchRequest(
            topic=given.topic,
            topic_id=given.topic_id,
            partition=given.partition,
            offset=offset,
            max_bytes=_FETCH_BYTES,
            consistency=pb.CONSISTENCY_SESSION,
            after=[token],
            encodings=readable_encodings(),
        )
        try:
            response = await self._connection.call(request)
        except OffsetOutOfRange as error:
            if error.earliest <= offset:
                raise
            return error.earliest
        if not response.batches and response.next_offset > offset:
            return int(response.next_offset)
        if not response.batches:
            raise Unavailable(f"{given.topic}/{given.partition}: the replica lacks offset {offset}")
        self._keep(_Response(given, response, offset))
        return offset

    async def read_all(self, given: service_pb2.JobRange, token: bytes) -> list[Record]:
        """Fetch the records in the offset range `given`, except deleted ones. Raises QuorumlogError."""
        records: list[Record] = []
        offset = given.first
        while offset < given.first + given.count:
            found, offset = self.read(given, offset) or ([], await self.fetch(given, offset, token))
            records += found
        return records

    def _having(self, given: service_pb2.JobRange, offset: int) -> Iterator[_Response]:
        place = given.topic, given.topic_id, given.partition
        return (each for each in self._responses if each.place == place and offset in each.offsets)

    def _keep(self, response: _Response) -> None:
        responses = self._responses
        responses.insert(0, response)
        self._memory_bytes += response.memory_bytes
        while len(responses) > _KEPT_RESPONSES or (self._memory_bytes > _KEPT_BYTES and len(responses) > 1):
            self._memory_bytes -= responses.pop().memory_bytes


def as_sent(record: Record[Any, Any]) -> Record[Any, Any]:
    """Remove the headers that are for the job's queue."""
    if not record.headers:
        return record
    headers = tuple([each for each in record.headers if each[0] not in QUEUE_HEADERS])
    return record if len(headers) == len(record.headers) else record._replace(headers=headers)


def is_expired(record: Record[Any, Any], now_ms: int) -> bool:
    """Return whether a job's expiry header is earlier than `now_ms`, the time on the cluster's clock.

    The header is set by the sender's clock, so the skew between the record's timestamp and its append time is
    corrected for.
    """
    now_ms += record.timestamp_ms - record.append_time_ms
    return any(
        name == EXPIRES_HEADER and value.isdigit() and int(value) < now_ms for name, value in record.headers
    )
