"""Reads with Log/FetchStream, and decodes it and Log/Fetch, without the consumer's code."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace
from typing import NamedTuple

import grpc.aio

from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import decode_checked_batch
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.service_pb2 import FetchedBatch, FetchResponse, FetchStreamRequest, FetchStreamResponse

TIMEOUT_S = 20.0


class Seen(NamedTuple):
    """A record, as every way of reading must return it."""

    offset: int
    timestamp_ms: int
    append_time_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple


def records_in(batch):
    """Return the records of a FetchedBatch."""
    columns = decode_checked_batch(batch.header, batch.body)
    deltas = columns.offset_deltas
    times_ms = [batch.append_time_ms] * len(deltas)
    if columns.parts is not None:
        times_ms = columns.parts.times_at(deltas, batch.append_time_ms)
    return [
        Seen(batch.base_offset + delta, each.timestamp_ms, time_ms, each.key, each.value, tuple(each.headers))
        for delta, time_ms, each in zip(deltas, times_ms, columns.records(), strict=True)
    ]


def next_offset_of(fetched):
    """Return the offset to fetch after a FetchResponse."""
    return max([fetched.next_offset, *(each.base_offset + each.header.span for each in fetched.batches)])


def fetches_in(response):
    """Return a FetchResponse for each topic and partition that has batches in a FetchStreamResponse."""
    found = [((each.topic, each.partition), each.response) for each in response.fetches]
    runs, numbers, at = response.runs, count(), 0
    bodies = runs.bodies
    assert crc32c(bodies) == runs.bodies_crc32c
    for run, partition in enumerate(runs.partitions):
        fetched = FetchResponse(
            start_offset=runs.start_offsets[run], high_watermark=runs.high_watermarks[run]
        )
        offset = runs.base_offsets[run]
        for _ in range(runs.batch_counts[run]):
            number = next(numbers)
            header = batch_pb2.BatchHeader(
                encoding=runs.encodings[number],
                codec=runs.codecs[number],
                count=runs.counts[number],
                span=(runs.spans or runs.counts)[number],
                first_timestamp_ms=runs.first_timestamps_ms[number],
                body_size=runs.body_sizes[number],
            )
            body, time_ms = bodies[at : at + header.body_size], runs.append_times_ms[number]
            header.body_crc32c = crc32c(body)
            fetched.batches.append(
                FetchedBatch(base_offset=offset, append_time_ms=time_ms, header=header, body=body)
            )
            offset, at = offset + header.span, at + header.body_size
        found.append(((runs.topics[runs.topic_numbers[run]], partition), fetched))
    keys = [key for key, _ in found] + list(failures_in(response))
    assert len(set(keys)) == len(keys), "a partition occurs twice in a response"
    return dict(found)


def failures_in(response):
    """Return the Failure of each topic and partition that has left the stream."""
    return {(each.topic, number): each.failure for each in response.failures for number in each.partitions}


def fetch_in(raw):
    """Return the FetchResponse in a serialized response to `stream_request`. Raises PartitionFailed."""
    response = FetchStreamResponse.FromString(raw)
    for failure in failures_in(response).values():
        raise PartitionFailed(failure)
    (fetched,) = fetches_in(response).values()
    fetched.token, fetched.throttled_ms = response.token, response.throttled_ms
    return fetched


def stream_request(topic, offset=0, *, partition=0, end=0, topic_id=0, **fields):
    """Return the only request of a fetch stream that reads one partition, with ample credit."""
    added = {
        "topic": topic,
        "topic_id": topic_id,
        "partitions": [partition],
        "offsets": [offset],
        "ends": [end],
    }
    return FetchStreamRequest(number=1, add=[added], credit_bytes=1 << 40, **fields)


class PartitionFailed(Exception):
    """A partition has left its fetch stream with an error."""

    def __init__(self, failure):
        super().__init__(f"{failure.reason}: {failure.message}")
        self.reason, self.metadata = failure.reason, dict(failure.metadata)


class PartitionStream:
    """A Log/FetchStream call for one partition. It takes the arguments of `stream_request`."""

    def __init__(self, log, topic, offset=0, *, metadata=None, **fields):
        requests = [stream_request(topic, offset, **fields)]
        self.call = log.FetchStream(requests, timeout=TIMEOUT_S, metadata=metadata)
        self.cancel = self.call.cancel

    async def read(self):
        """Return the next FetchResponse, or None at the end. Raises PartitionFailed, AioRpcError."""
        response = await self.call.read()
        return None if response is grpc.aio.EOF else fetch_in(response.SerializeToString())

    async def __aiter__(self):
        while (fetched := await self.read()) is not None:
            yield fetched


def as_log(node):
    """Return a LocalNode in the form that tests/explore/model/kafka.py takes."""
    return SimpleNamespace(_link=SimpleNamespace(listener=SimpleNamespace(_raft_group=node.raft_group)))
