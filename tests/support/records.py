"""Plain gRPC callers of the Records service."""

import ast
from contextlib import contextmanager

import grpc
import pytest

from quorumlog.client.grpc.credentials import credentials
from quorumlog.proto import error_details, error_details_pb2
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ProduceRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.docs.pages import DOCS, TOP, blocks
from tests.support.waiting import UNIT_S

TIMEOUT_S = 30 * UNIT_S
SERVICE_CONFIG = TOP / "proto" / "records_service_config.json"
LARGEST_RECORDS = dict.fromkeys(("limits.record_bytes", "limits.batch_bytes"), str(BATCH_BYTES_MAX))
_OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]


def failover_options():
    """Return the shipped service config, and the channel options that docs/reference/records.md prints."""
    (block,) = (each for each in blocks(DOCS / "reference" / "records.md") if each.argument == "connect.py")
    (options,) = (each.value for each in ast.parse(block.text).body if isinstance(each, ast.Assign))
    return [("grpc.service_config", SERVICE_CONFIG.read_text()), *ast.literal_eval(options).items()]


class Records:
    """A generated stub, on a channel with gRPC's default limits."""

    def __init__(self, target, options=(), tls=None):
        options = [*_OWN_CONNECTION, *options]
        if tls is None:
            self.channel = grpc.insecure_channel(target, options)
        else:
            self.channel = grpc.secure_channel(target, credentials(tls), options)
        self.stub = RecordsStub(self.channel)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.channel.close()

    def open(self):
        return self.produce("", open_producer=True).producer_id

    def produce(self, topic, *records, **fields):
        return self.stub.Produce(write(topic, *records, **fields), timeout=TIMEOUT_S)

    def consume(self, topic, **fields):
        return self.stub.Consume(ConsumeRecordsRequest(topic=topic, **fields), timeout=TIMEOUT_S)

    def stream(self, topic, **fields):
        return self.stub.ConsumeStream(ConsumeRecordsRequest(topic=topic, **fields), timeout=TIMEOUT_S)

    def read(self, topic, **fields):
        """Return the records up to the end of a partition."""
        records = []
        while True:
            response = self.consume(topic, **fields)
            records += response.records
            if response.next_offset >= response.end_offset:
                return records
            fields["offset"] = response.next_offset


def write(topic, *records, **fields):
    """Return a request. A record is a value, or its fields."""
    records = [{"value": each} if isinstance(each, bytes) else each for each in records]
    return ProduceRecordsRequest(topic=topic, records=records, **fields)


def values(records):
    return [record.value for record in records]


def positions(response):
    return [(each.partition, each.offset) for each in response.positions]


def info_of(error):
    """Return the ErrorInfo of a failed call. It is empty if the status comes from gRPC itself."""
    details = dict(error.trailing_metadata() or ()).get(error_details.DETAILS_KEY)
    return error_details_pb2.ErrorInfo() if details is None else error_details.unpack(details)[1]


@contextmanager
def refused(reason, **metadata):
    with pytest.raises(grpc.RpcError) as raised:
        yield
    info = info_of(raised.value)
    assert info.reason == reason, raised.value
    assert {name: info.metadata[name] for name in metadata} == {k: str(v) for k, v in metadata.items()}


def store_largest_record(records, topic):
    """Store the longest value that a node with LARGEST_RECORDS accepts, and return it."""
    value = b"x" * (BATCH_BYTES_MAX - 5)  # its tag and length are part of the batch
    with refused("BATCH_TOO_LARGE"):
        records.produce(topic, value + b"x")
    records.produce(topic, value)
    return value
