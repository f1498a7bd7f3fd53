"""Every field of every request, oversized, repeated, empty and at its extremes, under a memory cap.

The cases come from the descriptors and from the table of Kafka's APIs, so they cover new fields too.
"""

import asyncio
import dataclasses
import itertools
import os
import resource
from contextlib import contextmanager, suppress

import grpc
import pytest

from quorumlog.node.kafka.apis import APIS
from quorumlog.proto import entry_pb2
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.methods import Method, Streaming
from quorumlog.proto.request_limits import FIELD_BYTES_MAX, FIELD_ELEMENTS_MAX
from quorumlog.proto.wire.frames import CALL_HEADER, Kind
from tests.support import extreme_requests as extreme
from tests.support.cluster.abuse import MIB, SETTINGS, Abused
from tests.support.kafka import wire as kafka
from tests.support.local_node import batch_of, error_info
from tests.support.nodes import NodeCluster
from tests.support.raw_wire import RawWire
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import UNIT_S, eventually

CAP_BYTES = 1536 * MIB  # of address space, which includes the stacks of threads
PEAK_BYTES = 300 * MIB  # with the mapped pages of the log
KEPT_BYTES = 128 * MIB  # the allocator keeps the buffers of a few large requests for the next ones
BEYOND_AN_ENTRY = 17 * MIB
TIMEOUT_S = 20 * UNIT_S
WAITING_S = 0.5  # a valid request may ask to wait, or for thousands of commits; it is then given up
TOPIC = "fields"
ENDLESS = Method.RECORDS_CONSUME_STREAM  # its first response is its outcome

_numbers = itertools.count()


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with NodeCluster(tmp_path_factory.mktemp("fields") / "c", 3, SETTINGS, kafka=True) as cluster:
        cluster.start()
        for node in cluster:
            resource.prlimit(node.pid, resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES))
        yield Abused(cluster, None)


@pytest.fixture
def abused(request, running):
    request.node.stash.setdefault(SHOWN_ON_FAILURE, []).append(running.cluster)
    return running


@contextmanager
def unharmed(abused):
    before = abused.heap_bytes()
    with abused.unharmed(PEAK_BYTES):
        yield
    eventually(
        lambda: all(now <= then + KEPT_BYTES for now, then in zip(abused.heap_bytes(), before, strict=True)),
        f"the memory returns to {before}",
    )


def usual_fields(abused):
    """Create a topic with a record and a group, and return the fields that let a request reach them."""
    replica, number = abused.cluster.replica(abused.leader), next(_numbers)
    name, group = f"{TOPIC}-{number}", f"group-{number}"
    topic_id = replica.topics.CreateTopic(pb.CreateTopicRequest(name=name, partitions=1)).topic.topic_id
    replica.log.Produce(pb.ProduceRequest(batches=[batch_of(name)]))
    producer_id = replica.log.OpenProducer(pb.OpenProducerRequest()).producer_id
    batch, offset = batch_of(name, producer=(producer_id, 0, 0)), {"topic": name, "topic_id": topic_id}
    join = {"group": group, "uuid": os.urandom(16), "topics": [name], "lease_ms": 1_000}
    added = {"topic": name, "partitions": [0], "offsets": [0], "ends": [1]}
    rights = {"roles": ["consume"], "topics": [name]}
    changes = "ConfigureTopic", "TrimTopic", "DeleteTopic", "DescribeTopic", "MeasureTopic"
    groups = "ConfigureGroup", "DeleteGroup", "DescribeGroup", "InspectQueue", "Redrive"
    return {
        **{f"{each}Request": {"name": name} for each in changes},
        **{f"{each}Request": {"group": group} for each in groups},
        "OpenDelaysRequest": {"group": group, "in_own_topic": True},
        "CancelJobRequest": {"group": group, "topic": name},
        **{
            f"{each}Request": {"group": group, "offsets": [offset]} for each in ("CommitOffsets", "SeekGroup")
        },
        "ProduceRequest": {"batches": [batch]},
        "TopicBatch": {"topic": name, "header": batch.header, "body": batch.body},
        "BatchHeader": {field.name: value for field, value in batch.header.ListFields()},
        "TransactRequest": {"producer_id": producer_id, "number": 1, "batches": [batch]},
        "TransactGuard": {"topic": name, "partition": 0, "next_offset": 1},
        "ProduceRecordsRequest": {"topic": name, "records": [{}]},
        "ConsumeRecordsRequest": {"topic": name},
        "FetchRequest": {"topic": name},
        "FetchStreamRequest": {"add": [added], "credit_bytes": MIB},
        "AddedPartitions": added,
        "ListOffsetsRequest": {"topic": name, "queries": [{"latest": True}]},
        "CreateTopicRequest": {"name": f"{name}-new", "partitions": 1},
        "AddPartitionsRequest": {"name": name, "partitions": 2},
        "RedactRequest": {"name": name, "records": [{}]},
        "GroupOffset": offset,
        "MemberJoin": join,
        "SettledJobs": {"topic_id": topic_id},
        "FailedJob": {"attempt": 1, "final": True},
        "JobRange": offset | {"count": 1},
        "SetQuota": {"clients": "nobody", "requests_per_s": 1_000},
        "Grant": {"clients": "nobody", "rights": rights},
        "NamedRole": {"name": "role", "rights": rights},
        "Rights": rights,
        "User": {"name": "user"},
        "SetSettingRequest": {"key": "log.retention_age", "value": "default"},
        "AddMemberRequest": {"node_id": "n9"},
        "SetMemberAddressRequest": {"node_id": "n9"},
        "TransferLeadershipRequest": {"target": abused.leader},
    }


def cases_of(kind):
    """Yield a name, the path of a message, and what is added to that message."""
    messages = [(), *(path for path in extreme.paths(kind) if path[-1].message_type is not None)]
    for path in messages:
        for size in (1, BEYOND_AN_ENTRY):
            unknown = extreme.sized(extreme.UNKNOWN_NUMBER, bytes(size))
            yield f"{extreme.name_of(path)}: an unknown field of {size} bytes", path, unknown
    for path in extreme.paths(kind):
        name, parents, field = extreme.name_of(path), path[:-1], path[-1]
        if field.is_repeated:
            for count in (FIELD_ELEMENTS_MAX, BEYOND_AN_ENTRY // len(extreme.empty(field))):
                yield f"{name}: {count} elements", parents, extreme.empty(field) * count
        if extreme.is_text(field):
            for text in (b"", "\U0001f4a5".encode() * (FIELD_BYTES_MAX // 4), b"x" * BEYOND_AN_ENTRY):
                if text or field.name != "target":  # that would transfer the leadership
                    yield f"{name}: {len(text)} bytes", parents, extreme.sized(field.number, text)
        elif field.message_type is not None:
            yield f"{name}: empty", parents, extreme.empty(field)
        for value, encoded in extreme.numbers(field):
            yield f"{name}: {value}", parents, encoded


async def over_grpc(address, method, messages, timeout_s):
    """Return the reason of a refusal, or else the status code's name, and the message."""
    async with grpc.aio.insecure_channel(address, [("grpc.max_receive_message_length", 20 * MIB)]) as channel:
        call = channel.stream_stream(method)(iter(messages), timeout=timeout_s)
        with suppress(grpc.aio.AioRpcError):
            while isinstance(await call.read(), bytes):
                if method is ENDLESS:
                    return "OK", ""
        code, details = await call.code(), await call.details()
        if code in (grpc.StatusCode.OK, grpc.StatusCode.DEADLINE_EXCEEDED):
            return code.name, details
        return error_info(grpc.aio.AioRpcError(code, None, await call.trailing_metadata())).reason, details


async def over_wire(address, method, messages, timeout_s):
    wire, header = await RawWire.connect(address), CALL_HEADER.pack(method.number, 0, 0)
    try:
        if method.streaming is Streaming.BOTH:
            wire.send(Kind.OPEN, 1, header)
            for message in messages:
                wire.send(Kind.MESSAGE, 1, message)
            wire.send(Kind.END, 1)
        else:
            wire.send(Kind.OPEN if method.is_stream else Kind.CALL, 1, header + messages[0])
        async with asyncio.timeout(timeout_s):
            while (frame := await wire.read()).kind not in (Kind.RESPONSE, Kind.END, Kind.REFUSED):
                if method is ENDLESS and frame.kind == Kind.MESSAGE:
                    break
    except TimeoutError:
        return "DEADLINE_EXCEEDED", ""
    finally:
        await wire.close()
    if frame.kind != Kind.REFUSED:
        return "OK", ""
    failure = pb.Failure.FromString(frame.payload)
    return failure.reason, failure.message


def messages_of(method, parents, encoded, usual):
    """Return the messages of a call. A member joins before it sends anything else."""
    request = extreme.within(extreme.request_kind(method), parents, encoded, usual)
    kind = parents[0].name if parents and method is Method.JOIN_GROUP else "join"
    if kind == "join":
        return [request]
    is_queue = kind in ("want", "settle", "extend", "give_back")
    join = pb.MemberJoin(**usual["MemberJoin"], kind=entry_pb2.GROUP_QUEUE if is_queue else None)
    return [pb.MemberMessage(join=join).SerializeToString(), request]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("method", Method, ids=lambda each: each.label)
@pytest.mark.sample(4)
async def test_the_fields_of_a_method(abused, dice, method):
    leader, follower = abused.cluster[abused.leader], abused.cluster[abused.follower]
    routes = [(over_grpc, each.client_address) for each in (leader, follower)]
    routes += [(over_wire, each.addresses.wire) for each in (leader, follower)]
    with unharmed(abused):
        for name, parents, encoded in cases_of(extreme.request_kind(method)):
            send, address = dice.choice(routes)
            is_large = len(encoded) > MIB
            messages = messages_of(method, parents, encoded, usual_fields(abused))
            outcome, why = await send(address, method, messages, TIMEOUT_S if is_large else WAITING_S)
            assert len(abused.cluster.running) == 3, name
            assert outcome not in ("INTERNAL", "NO_LEADER", "LOG_FAILED"), (name, why)
            assert outcome not in ("DEADLINE_EXCEEDED", "OUTCOME_UNKNOWN") or not is_large, name


@pytest.mark.parametrize("send", [over_grpc, over_wire])
async def test_refused_writes_are_freed(abused, send):
    usual, leader = usual_fields(abused), abused.cluster[abused.leader]
    address = leader.client_address if send is over_grpc else leader.addresses.wire
    producer_id, topic = usual["TransactRequest"]["producer_id"], usual["TopicBatch"]["topic"]
    large = batch_of(topic, [os.urandom(MIB - 100)] * 4, producer=(producer_id, 0, 0))
    guard = {"topic": topic, "partition": 0, "next_offset": 7}
    guarded = pb.TransactRequest(producer_id=producer_id, number=1, batches=[large], guards=[guard])
    large.header.body_crc32c ^= 1
    for method, request in (
        (Method.TRANSACT, guarded),
        (Method.PRODUCE, pb.ProduceRequest(batches=[large])),
    ):
        before = abused.heap_bytes()
        for _ in range(60):
            outcome, _ = await send(address, method, [request.SerializeToString()], TIMEOUT_S)
            assert outcome in ("GUARD_FAILED", "BAD_CHECKSUM")
            assert all(
                now <= then + KEPT_BYTES for now, then in zip(abused.heap_bytes(), before, strict=True)
            )


@pytest.mark.parametrize("metadata_mib", [15.9, 17])
def test_a_change_whose_fields_only_together_exceed_an_entry(abused, metadata_mib):
    usual = usual_fields(abused)
    offset = usual["GroupOffset"] | {"metadata": "m" * 4_096}
    request = pb.CommitOffsetsRequest(group="g", offsets=[offset] * int(metadata_mib * 256))
    with unharmed(abused), pytest.raises(grpc.RpcError) as refused:
        abused.cluster.replica(abused.follower).groups.CommitOffsets(request, timeout=TIMEOUT_S)
    assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT


# Kafka

_KAFKA_BITS = {"int8": 8, "int16": 16, "int32": 32, "int64": 64, "timedelta_i32": 32}
_KAFKA_ELEMENTS = 10_000


def kafka_cases(kind, fields):
    """Yield a name, and the fields of a request with one extreme value."""
    for field in dataclasses.fields(kind):
        name, inner, is_array = field.name, kafka.struct_of(field), kafka.is_array(field)
        if "tag" in field.metadata:
            continue  # a node skips them
        if is_array:
            for count in (0, _KAFKA_ELEMENTS):
                yield f"{name}: {count} elements", fields | {name: list(fields[name]) * count}
        if inner is not None:
            changes = kafka_cases(inner, fields[name][0] if is_array else fields[name])
        else:
            changes = kafka_values(field.metadata["kafka_type"])
        for what, value in changes:
            yield f"{name}.{what}", fields | {name: [value] if is_array else value}


def kafka_values(kafka_type):
    if bits := _KAFKA_BITS.get(kafka_type):
        values = -(2 ** (bits - 1)), -1, 0, 2 ** (bits - 1) - 1
        yield from ((str(value), value) for value in values)
    elif kafka_type == "bool":
        yield from (("true", True), ("false", False))
    elif kafka_type == "string":
        yield from (("empty", ""), ("long", "x" * 32_767))
    elif kafka_type in ("bytes", "records"):
        yield from (("empty", b""), ("large", bytes(BEYOND_AN_ENTRY)))


def usual_kafka_fields(abused, api, kind):
    usual = usual_fields(abused)
    topic, group = usual["TopicBatch"]["topic"], usual["MemberJoin"]["group"]
    if api.name == "CreateTopics":
        topic += "-new"
    values = dict.fromkeys(("name", "topic", "topic_name", "resource_name"), topic)
    values |= dict.fromkeys(("group_id", "key"), group)
    values |= {"acks": -1, "records": kafka.batch(b"value"), "resource_type": kafka.TOPIC_RESOURCE}
    values |= {"timeout": 5_000, "session_timeout": 1_000, "rebalance_timeout": 1_000, "count": 2}
    values |= {"protocol_type": "consumer", "generation_id_or_member_epoch": -1, "generation_id": -1}
    values |= {"num_partitions": 1, "replication_factor": -1, "transaction_timeout": 1_000}
    if api.name != "Produce":
        values["transactional_id"] = group
    if "Txn" in api.name:
        with kafka.Wire(abused.cluster[abused.leader].addresses.kafka) as wire:
            opened = wire.call("InitProducerId", 4, transactional_id=group, transaction_timeout=1_000)
        values |= {"producer_id": opened.producer_id, "producer_epoch": opened.producer_epoch}
    return kafka.filled(kind, values)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("api", APIS.values(), ids=lambda each: each.name)
@pytest.mark.sample(4)
def test_the_fields_of_a_kafka_api(abused, api):
    kind = kafka.message_class(api.name, api.highest, "Request")
    address = abused.cluster[abused.leader].addresses.kafka
    with unharmed(abused):
        for number in itertools.count():
            cases = kafka_cases(kind, usual_kafka_fields(abused, api, kind))
            if (case := next(itertools.islice(cases, number, None), None)) is None:
                break
            name, fields = case
            with kafka.Wire(address) as wire, suppress(kafka.Closed, TimeoutError):
                wire.send(api.name, api.highest, **fields)
                wire.socket.settimeout(TIMEOUT_S if name.endswith("large") else WAITING_S)
                wire.receive_frame()
            assert len(abused.cluster.running) == 3, name
