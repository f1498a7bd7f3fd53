"""A blocking raw Kafka client that shares no message code with the listener.

kio writes the requests and reads the responses, and kafka-python decodes the batches. A request is given as
keywords and dictionaries, by kio's field names, with durations in milliseconds. Fields that a version lacks
are dropped, and those not given get their default, or zero.

    with Wire(cluster.bootstrap_servers) as wire:
        response = wire.call("Metadata", 12, topics=[{"name": "orders"}])
"""

from __future__ import annotations

import dataclasses
import io
import itertools
import socket
import struct
from collections import deque
from contextlib import contextmanager
from datetime import timedelta
from functools import cache
from importlib import import_module
from re import sub
from types import NoneType
from typing import NamedTuple, get_args, get_origin

from kafka.record.default_records import DefaultRecordBatch
from kafka.record.util import calc_crc32c, encode_varint
from kio.serial import entity_reader, entity_writer

from quorumlog.proto.kafka import compression

TIMEOUT_S = 20.0
LATEST, EARLIEST = -1, -2
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4

_SIZE = struct.Struct(">i")
_ZEROS = {"string": "", "bytes": b"", "records": b"", "bool": False}


class Closed(Exception):
    """The node has closed the connection."""


@cache
def message_class(api, version, side):
    package = sub("(?<=.)([A-Z])", r"_\1", api).lower()
    return getattr(import_module(f"kio.schema.{package}.v{version}.{side.lower()}"), api + side)


def struct_of(field):
    """Return the class of a field's struct or structs, or None."""
    return next((part for part in _parts(field.type) if dataclasses.is_dataclass(part)), None)


def is_array(field):
    return any(get_origin(part) is tuple for part in _parts(field.type))


def _parts(annotation):
    yield annotation
    for argument in get_args(annotation):
        yield from _parts(argument)


def build(kind, given):
    """Return an instance of one of kio's classes."""
    return kind(**{field.name: _value(field, given) for field in dataclasses.fields(kind)})


def _value(field, given):
    kafka_type = field.metadata.get("kafka_type", "")
    if field.name in given:
        value = given[field.name]
    elif field.default is not dataclasses.MISSING:
        return field.default
    elif NoneType in get_args(field.type):
        return None
    else:
        value = () if is_array(field) else _ZEROS.get(kafka_type, 0)
    if value is None:
        return None
    if inner := struct_of(field):
        return tuple(build(inner, each) for each in value) if is_array(field) else build(inner, value)
    if kafka_type.startswith("timedelta"):
        return timedelta(milliseconds=value)
    return tuple(value) if is_array(field) else value


def encoded(entity):
    buffer = io.BytesIO()
    entity_writer(type(entity))(buffer, entity)
    return buffer.getvalue()


def framed(payload):
    return _SIZE.pack(len(payload)) + payload


def header(api, version, correlation=0, client_id="wire"):
    kind = message_class(api, version, "Request")
    fields = {"request_api_key": kind.__api_key__, "request_api_version": version}
    return encoded(
        build(kind.__header_schema__, fields | {"correlation_id": correlation, "client_id": client_id})
    )


def body(api, version, /, **fields):
    return encoded(build(message_class(api, version, "Request"), fields))


class Wire:
    """One connection. Requests may be pipelined with `send` and `receive`."""

    def __init__(self, address, client_id="wire", tls=None):
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.client_id = client_id
        self._correlations = itertools.count(1)
        self._awaited = deque()
        self._write = self.socket.sendall

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def call(self, api, version, /, **fields):
        self.send(api, version, **fields)
        return self.receive()

    def send(self, api, version, /, **fields):
        self.send_body(api, version, body(api, version, **fields))
        if api == "Produce" and fields.get("acks") == 0:
            self._awaited.pop()

    def send_body(self, api, version, raw):
        correlation = next(self._correlations)
        self._awaited.append((correlation, message_class(api, version, "Response")))
        self._write(framed(header(api, version, correlation, self.client_id) + raw))

    @contextmanager
    def together(self):
        """Send the block's requests in one write. If that is small, the node gets them in one read."""
        frames = []
        self._write = frames.append
        try:
            yield
        finally:
            self._write = self.socket.sendall
        self._write(b"".join(frames))

    def receive(self):
        """Return the response to the oldest request. Raises Closed."""
        correlation, kind = self._awaited.popleft()
        frame = self.receive_frame()
        head, head_size = entity_reader(kind.__header_schema__)(frame, 0)
        assert head.correlation_id == correlation
        response, size = entity_reader(kind)(frame, head_size)
        assert head_size + size == len(frame), f"bytes are left after {response}"
        return response

    def receive_frame(self):
        return self._exactly(_SIZE.unpack(self._exactly(_SIZE.size))[0])

    def is_closed(self):
        """Wait for the node's next move; return whether it closes the connection without another byte."""
        try:
            self._exactly(1)
        except Closed:
            return True
        return False

    def _exactly(self, size):
        received = bytearray()
        while len(received) < size:
            try:
                piece = self.socket.recv(min(size - len(received), 1 << 20))
            except ConnectionError:
                piece = b""
            if not piece:
                raise Closed
            received += piece
        return bytes(received)

    # Requests about one topic or partition. Each returns the entry of that item.

    def create(self, name, partitions=1, configs=None):
        (created,) = self.call("CreateTopics", 7, topics=[creation(name, partitions, configs)]).topics
        assert created.error_code == 0, created
        return created

    def describe(self, name):
        return self.call("Metadata", 12, topics=[{"name": name}], allow_auto_topic_creation=False).topics[0]

    def produce(self, name, records, partition=0, version=9, **fields):
        response = self.call("Produce", version, **production(name, records, partition) | fields)
        return response.responses[0].partition_responses[0]

    def fetch(self, name, offset=0, partition=0, version=12, partition_max_bytes=1 << 20, **fields):
        request = fetching(name, {partition: offset}, partition_max_bytes)
        return self.call("Fetch", version, **request | fields).responses[0].partitions[0]

    def list_offset(self, name, timestamp, partition=0, version=7):
        topic = {"name": name, "partitions": [{"partition_index": partition, "timestamp": timestamp}]}
        return self.call("ListOffsets", version, replica_id=-1, topics=[topic]).topics[0].partitions[0]

    def configs(self, name, resource_type=TOPIC_RESOURCE):
        """Return the entries of DescribeConfigs by name."""
        resource = {"resource_type": resource_type, "resource_name": name}
        (result,) = self.call("DescribeConfigs", 4, resources=[resource]).results
        assert result.error_code == 0, result
        return {each.name: each for each in result.configs}


def creation(name, partitions=1, configs=None):
    """Return one topic of a CreateTopics request."""
    return {"name": name, "num_partitions": partitions, "replication_factor": -1, "configs": pairs(configs)}


def pairs(configs):
    return [{"name": name, "value": value} for name, value in (configs or {}).items()]


def production(name, records, partition=0):
    """Return the fields of a Produce request."""
    topic = {"name": name, "partition_data": [{"index": partition, "records": records}]}
    return {"acks": -1, "timeout": 15_000, "topic_data": [topic]}


def fetching(name, offsets, partition_max_bytes=1 << 20, topic_id=None):
    """Return the fields of a Fetch request that does not wait; `offsets`: by partition."""
    partitions = [
        {"partition": number, "fetch_offset": offset, "partition_max_bytes": partition_max_bytes}
        for number, offset in offsets.items()
    ]
    return {"replica_id": -1, "topics": [{"topic": name, "topic_id": topic_id, "partitions": partitions}]}


class Record(NamedTuple):
    value: bytes | None
    key: bytes | None = None
    timestamp: int = 1_000
    headers: tuple = ()
    offset: int = -1  # of a record that was fetched


class Batch(NamedTuple):
    base_offset: int
    next_offset: int
    is_control: bool
    codec: int
    producer_id: int
    records: list[Record]
    epoch: int = -1
    timestamp_type: int = 0


def batch(*records, codec=0, producer=(-1, -1, -1), packed=None, **head):
    """Return a batch of records or values; `producer`: id, epoch and sequence.

    `head` replaces `attributes`, `last_offset_delta`, `max_timestamp` or `count`, and `packed` the records.
    """
    records = [each if isinstance(each, Record) else Record(each) for each in records]
    first_ms = records[0].timestamp if records else 0
    plain = b"".join(_record(each, delta, first_ms) for delta, each in enumerate(records))
    summed = struct.pack(
        ">hiqqqhii",
        head.get("attributes", codec),
        head.get("last_offset_delta", len(records) - 1),
        first_ms,
        head.get("max_timestamp", max((each.timestamp for each in records), default=0)),
        *producer,
        head.get("count", len(records)),
    ) + (compression.compress(codec, plain) if packed is None else packed)
    return struct.pack(">qiibI", 0, len(summed) + 9, -1, 2, calc_crc32c(summed)) + summed


def _record(record, offset_delta, first_ms):
    parts = [b"\x00", _varint(record.timestamp - first_ms), _varint(offset_delta)]
    parts += _sized(record.key), _sized(record.value), _varint(len(record.headers))
    parts += [_sized(name.encode()) + _sized(value) for name, value in record.headers]
    return _sized(b"".join(parts))


def _sized(data):
    return _varint(-1) if data is None else _varint(len(data)) + data


def _varint(number):
    written = bytearray()
    encode_varint(number, written.append)
    return bytes(written)


def batches_of(partition):
    """Return the batches of a partition in a Fetch response. Each must be whole, with the right checksum."""
    assert partition.error_code == 0, partition
    raw, found = partition.records, []
    while raw:
        size = 12 + _SIZE.unpack_from(raw, 8)[0]
        assert size <= len(raw)
        read, raw = DefaultRecordBatch(raw[:size]), raw[size:]
        assert read.validate_crc()
        head = read.base_offset, read.next_offset, read.is_control_batch, read.compression_type
        records = [
            Record(each.value, each.key, each.timestamp, tuple(each.headers), each.offset) for each in read
        ]
        found.append(Batch(*head, read.producer_id, records, read.leader_epoch, read.timestamp_type))
    return found


def records_of(partition):
    return [record for each in batches_of(partition) if not each.is_control for record in each.records]


def values_of(partition):
    return [record.value for record in records_of(partition)]


def filled(kind, values):
    """Return the fields of a request with one item in every array; `values`: by field name, at any depth."""
    fields = {}
    for field in dataclasses.fields(kind):
        if field.name in values:
            fields[field.name] = values[field.name]
        elif inner := struct_of(field):
            fields[field.name] = [filled(inner, values)] if is_array(field) else filled(inner, values)
        elif is_array(field):
            fields[field.name] = [_ZEROS.get(field.metadata["kafka_type"], 0)]
    return fields


def leaves(entity):
    """Yield every field of a response that is no struct, at any depth, with its value."""
    for field in dataclasses.fields(entity):
        value = getattr(entity, field.name)
        if struct_of(field) is None or value is None:
            yield field, value
        else:
            for each in value if is_array(field) else [value]:
                yield from leaves(each)


def errors_of(response):
    """Return the names of the errors in a response, at any depth."""
    return {value.name for field, value in leaves(response) if field.name.endswith("error_code") and value}


def roles(cluster):
    """Return the leader's node id and a follower's, once every node knows the leader."""
    leader = cluster.wait_leader()
    cluster.wait_caught_up()
    return leader, next(each for each in cluster.node_ids if each != leader)
