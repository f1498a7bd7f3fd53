"""One blocking request for each RPC, Kafka API and HTTP route. Where it can, it touches the oldest data."""

from __future__ import annotations

from functools import partial
from uuid import uuid4

import grpc
from google.protobuf.message_factory import GetMessageClass

from bench.aged_cluster import HISTORY, PARTITIONS
from quorumlog.node.kafka.apis import APIS
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method, Streaming
from tests.support import web
from tests.support.extreme_requests import request_kind
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.versions import ERRORS, ERRORS_OF_VERSIONS, values_for
from tests.support.kafka.wire import Wire, errors_of, fetching, filled, message_class
from tests.support.local_node import batch_of

_OLDEST = [{"topic": HISTORY, "partition": each, "offset": 1} for each in range(PARTITIONS)]
_TRANSACTED = 0, 1, 7  # the partitions that most requests read
# They need a second node or a key.
_REFUSED = {Method.ADD_MEMBER, Method.REMOVE_MEMBER, Method.SET_MEMBER_ADDRESS, Method.USE_KEY}
_REFUSED |= {Method.DESCRIBE_TIERING, Method.CHANGE_TIERING}  # there is no bucket


def transact(ours):
    """Under a new transactional id, leave an aborted range and two markers in each of three partitions."""
    with Wire(ours.nodes["n1"].addresses.kafka) as wire:
        producer = Transactional(wire, str(uuid4()))
        for commits in (False, True):
            assert producer.add(HISTORY, *_TRANSACTED) == [0] * len(_TRANSACTED)
            for partition in _TRANSACTED[: 1 if commits else None]:
                assert producer.produce(HISTORY, b"value", partition=partition) == 0
            assert producer.end(commits) == 0


def requests(addresses, routes, times_ms):
    """Return the requests by name, in the order of their tables."""
    fields = _fields(times_ms)
    methods = sorted(Method, key=lambda each: each is not Method.OPEN_PRODUCER)
    return {
        **{f"HTTP {each}": partial(_get, addresses.http, each, times_ms) for each in routes},
        **{f"Kafka {each.name}": partial(_kafka, addresses.kafka, each, times_ms) for each in APIS.values()},
        **_transaction(addresses.kafka),
        **{f"RPC {each.label}": partial(_call, addresses.client, each, fields) for each in methods},
    }


def _transaction(address):
    """The requests above name no producer, and are refused. These succeed, each on a new connection."""
    made = []

    def send(request):
        with Wire(address) as wire:
            made[:] = made or [Transactional(wire)]
            made[0].wire = wire
            assert request(made[0]) in (None, 0)

    steps = {
        "InitProducerId": Transactional.init,
        "Produce": lambda producer: producer.write(HISTORY, b"value"),
        "AddOffsetsToTxn": lambda producer: producer.add_group("transacted"),
        "TxnOffsetCommit": lambda producer: producer.send_offset("transacted", HISTORY, 1),
        "commit": Transactional.commit,
        "abort": lambda producer: producer.write(HISTORY, b"value") or producer.abort(),
    }
    return {f"Kafka transaction: {name}": partial(send, request) for name, request in steps.items()}


def _fields(times_ms):
    seeks = [{"partition": each, "append_time_ms": ms} for ms in times_ms for each in range(PARTITIONS)]
    added = {"topic": HISTORY, "partitions": [0, 1], "offsets": [22, 22], "ends": [32, 32]}
    join = {"group": "joined", "uuid": uuid4().bytes, "topics": [HISTORY], "lease_ms": 10_000}
    return {
        Method.RECORDS_PRODUCE: {"topic": HISTORY, "partition": 0, "records": [{"value": b"value"}]},
        Method.RECORDS_PRODUCE_STREAM: {"topic": HISTORY, "partition": 0, "records": [{"value": b"value"}]},
        Method.RECORDS_CONSUME: {"topic": HISTORY, "partition": 0, "offset": 22, "max_records": 10},
        Method.RECORDS_CONSUME_STREAM: {"topic": "topic-0"},
        Method.PRODUCE: {"batches": [batch_of(HISTORY)]},
        Method.PRODUCE_STREAM: {"batches": [batch_of(HISTORY)]},
        Method.FETCH: {"topic": HISTORY, "offset": 22, "max_bytes": 5_000},
        Method.FETCH_STREAM: {"add": [added], "credit_bytes": 5_000},
        Method.LIST_OFFSETS: {"topic": HISTORY, "queries": seeks},
        Method.TRANSACT: {"number": 1},
        Method.OPEN_PRODUCER: {"name": "named"},
        Method.CREATE_TOPIC: {"name": "new", "partitions": 1},
        Method.CONFIGURE_TOPIC: {"name": HISTORY, "settings": {"retention_bytes": 1 << 41}},
        Method.ADD_PARTITIONS: {"name": HISTORY, "partitions": PARTITIONS + 2, "force": True},
        Method.TRIM_TOPIC: {"name": HISTORY, "starts": [{"partition": 1, "offset": 1}]},
        Method.REDACT: {"name": HISTORY, "records": [{"partition": 2, "offset": 1}]},
        Method.DELETE_TOPIC: {"name": "sparse"},
        Method.DESCRIBE_TOPIC: {"name": HISTORY},
        Method.MEASURE_TOPIC: {"name": HISTORY},
        Method.JOIN_GROUP: {"join": join},
        Method.COMMIT_OFFSETS: {"group": "job-0", "offsets": _OLDEST},
        Method.SEEK_GROUP: {"group": "job-0", "offsets": _OLDEST},
        Method.CONFIGURE_GROUP: {"group": "job-0", "settings": {"stall_ms": 60_000}},
        Method.DELETE_GROUP: {"group": "job-1"},
        Method.DESCRIBE_GROUP: {"group": "job-0"},
        Method.OPEN_DELAYS: {"group": "queue", "in_own_topic": True},
        Method.CANCEL_JOB: {"group": "queue", "topic": HISTORY, "offset": 1},
        Method.REDRIVE: {"group": "queue"},
        Method.INSPECT_QUEUE: {"group": "queue"},
        Method.STATUS: {"with_figures": True},
        Method.SET_QUOTA: {"quota": {"clients": "other", "requests_per_s": 1_000}},
        Method.CHANGE_ACCESS: {
            "set_role": {"name": "reader", "rights": {"roles": ["consume"], "topics": ["*"]}}
        },
        Method.CHECK_ACCESS: {"client": "other", "role": "consume", "topic": HISTORY},
        Method.SET_SETTING: {"key": "log.retention_bytes", "value": "1000GiB"},
        Method.TRANSFER_LEADERSHIP: {"target": "n1"},
        Method.SUM_SEGMENTS: {"with_archive": True},
        Method.CHECK_STOP: {"node_id": "n1"},
        Method.FORGET_PRODUCER: {"name": "named"},
    }


def _call(address, method, fields):
    is_endless = method.streaming is Streaming.BOTH or method is Method.RECORDS_CONSUME_STREAM
    raw = GetMessageClass(request_kind(method))(**fields.get(method, {})).SerializeToString()
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        try:
            responses = channel.stream_stream(method.value)(iter([raw]), timeout=60)
            first, *_ = [next(responses)] if is_endless else responses
        except grpc.RpcError:
            if method not in _REFUSED:
                raise
    if method is Method.OPEN_PRODUCER:
        opened = service_pb2.OpenProducerResponse.FromString(first)
        fields[Method.TRANSACT] |= {"producer_id": opened.producer_id, "epoch": opened.epoch}
        fields[Method.TRANSACT]["batches"] = [
            batch_of(HISTORY, producer=(opened.producer_id, opened.epoch, 0))
        ]


def _kafka(address, api, times_ms):
    with Wire(address) as wire:
        is_destructive = api.name in ("DeleteTopics", "AlterConfigs", "IncrementalAlterConfigs")
        values = values_for(
            api.name, wire.describe(f"topic-{5 * api.key % 200}" if is_destructive else HISTORY)
        )
        values["count"] = PARTITIONS + 1
        fields = filled(message_class(api.name, api.highest, "Request"), values)
        if api.name == "Fetch":
            fields = fetching(HISTORY, {0: 1, 1: 22}, 5_000, values["topic_id"]) | {"max_bytes": 1 << 20}
            fields["isolation_level"] = 1
        elif api.name == "ListTransactions":
            fields = {"state_filters": [], "producer_id_filters": []}
        elif api.name == "OffsetForLeaderEpoch":  # the oldest epoch takes the longest search
            fields = {"topics": [{"topic": HISTORY, "partitions": [{"partition": 7, "leader_epoch": 0}]}]}
        elif api.name == "ListOffsets":
            for time_ms in (*times_ms, -3):  # -3: the largest timestamp
                assert wire.list_offset(HISTORY, time_ms, partition=7).offset > 0
        errors = errors_of(wire.call(api.name, api.highest, **fields))
    assert errors == ERRORS_OF_VERSIONS.get((api.name, api.highest), ERRORS.get(api.name, set()))


def _get(address, route, times_ms):
    path = route.format(topic=HISTORY, partition=0, offset=1, check="leader", file="index.html")
    path += {
        "/topics": "?sort=size",
        "/topics/{topic}/records": f"?time_ms={times_ms[1]}&limit=5&partition=3&order=oldest",
        "/topics/{topic}/tail": "?partition=3&last=5",
        "/group": "?name=job-0",
    }.get(route, "")
    with web.opened(address, path) as response:
        assert response.status == 200, response.read()
        assert web.Events(response).next() if route.endswith("/tail") else response.read()
