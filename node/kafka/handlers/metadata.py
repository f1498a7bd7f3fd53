"""Metadata, DescribeCluster and DescribeTopicPartitions, with the caller's authorized operations."""

from __future__ import annotations

import asyncio
import struct
from functools import lru_cache
from typing import Any, Final, NamedTuple

from quorumlog.node.base.leadership import depends_on_state
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.kafka.brokers import NO_LEADER, ClusterView, topic_id_of
from quorumlog.node.kafka.call import NOT_REQUESTED, KafkaCall
from quorumlog.node.kafka.codec.errors import PARTITIONS, ErrorCode, KafkaError, failure
from quorumlog.node.kafka.codec.schema import Fields, fields_of
from quorumlog.node.kafka.codec.writer import encode, encode_around
from quorumlog.node.kafka.handlers.items import MAY_LACK_TOPICS
from quorumlog.node.kafka.referrals import NO_KNOWN_LEADER
from quorumlog.node.machine.reserved_topics import is_audit_topic
from quorumlog.node.machine.topics import MAX_PARTITIONS, Topic
from quorumlog.node.requests.call import Caller
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError

_TOPIC_US: Final = 40
_PARTITIONS_PER_PAGE: Final = 2_000
_CACHED_PARTITIONS: Final = 32  # larger topics are encoded each time, which bounds the cache's memory
_BROKERS: Final = 1  # an endpoint type; the other is controllers
_INDEX: Final = struct.Struct(">hi")  # a partition begins with its error code and its number
_NO_ID: Final = bytes(16)

_READ, _WRITE, _CREATE, _DELETE, _ALTER, _DESCRIBE = (1 << bit for bit in range(3, 9))
_CLUSTER_ACTION, _DESCRIBE_CONFIGS, _ALTER_CONFIGS, _IDEMPOTENT_WRITE = (1 << bit for bit in range(9, 13))

_TOPIC: Final = {
    Method.FETCH: _READ,
    Method.PRODUCE: _WRITE,
    Method.DESCRIBE_TOPIC: _DESCRIBE | _DESCRIBE_CONFIGS,
    Method.CONFIGURE_TOPIC: _CREATE | _DELETE | _ALTER | _ALTER_CONFIGS,
}
_GROUP: Final = {Method.JOIN_GROUP: _READ, Method.DESCRIBE_GROUP: _DESCRIBE, Method.DELETE_GROUP: _DELETE}
_CLUSTER: Final = {
    Method.PRODUCE: _IDEMPOTENT_WRITE,
    Method.SET_SETTING: _CREATE | _ALTER | _CLUSTER_ACTION | _ALTER_CONFIGS,
}


class _Leadership(NamedTuple):
    """The fields that all partitions of a response share, under Kafka's names."""

    error_code: ErrorCode
    leader_id: int
    leader_epoch: int
    replica_nodes: tuple[int, ...]
    isr_nodes: tuple[int, ...]

    @classmethod
    def of(cls, view: ClusterView, leader_id: int) -> _Leadership:
        if leader_id == NO_LEADER:
            return cls(ErrorCode.leader_not_available, leader_id, view.epoch, view.replicas, view.in_sync)
        return cls(
            ErrorCode.none, leader_id, view.epoch, view.replicas, tuple(sorted({*view.in_sync, leader_id}))
        )

    def partition(self, number: int) -> Fields:
        return {"partition_index": number, **self._asdict()}


async def metadata(call: KafkaCall, request: Fields) -> list[bytes]:
    """Describe the brokers and the requested topics, auto-creating topics if that is enabled."""
    is_confirmed = await call.context.brokers.confirm()
    asked = request["topics"]
    found: list[Topic | Fields] = []
    if lists_all := asked is None or (call.version == 0 and not asked):
        found += call.visible_topics()
    else:
        creates = call.context.kafka.auto_create_topics and request.get("allow_auto_topic_creation", True)
        keys = ((each["name"], each.get("topic_id", _NO_ID)) for each in asked)
        for name, topic_id in dict.fromkeys((name if key == _NO_ID else None, key) for name, key in keys):
            found.append(await _find(call, name, topic_id, is_confirmed=is_confirmed, creates=creates))
            await call.work.spend(_TOPIC_US)
    if not is_confirmed and call.context.brokers.is_cut_off and (lists_all or _lacks_topic(found)):
        call.why_closing = MAY_LACK_TOPICS  # or librdkafka keeps asking this node
    if not is_confirmed and _lacks_topic([x for x in found if isinstance(x, dict) and not x["name"]]):
        call.leave_unanswered(MAY_LACK_TOPICS)  # whatever the code, Java reports that the id does not exist
    await call.grow_response(sum(len(each.partitions) for each in found if isinstance(each, Topic)))
    view, kind, encoded = call.view, fields_of(call.response_class)["topics"].struct, []
    led = _refer(call, view)
    for each in found:
        if isinstance(each, Topic):
            with_operations = request.get("include_topic_authorized_operations")
            operations = topic_operations(call.caller, each.name) if with_operations else NOT_REQUESTED
            topic_id, count = topic_id_of(each), len(each.partitions)
            encoder = _cached if count <= _CACHED_PARTITIONS else _encoded
            encoded.append(encoder(kind, each.name, topic_id, count, is_audit_topic(each), operations, led))
        else:
            encoded.append(encode(kind, each))
        await call.work.spend(_TOPIC_US)
    cluster = _cluster(call, request, view)
    return [encode_around(call.response_class, cluster, "topics", len(encoded), b"".join(encoded))]


def _refer(call: KafkaCall, view: ClusterView) -> _Leadership:
    now_s = asyncio.get_running_loop().time()
    referral = call.client.referrals.refer(view, call.client.software, call.version, now_s)
    if referral.closes:
        call.why_closing = NO_KNOWN_LEADER
    return _Leadership.of(view, referral.leader_id)


def _lacks_topic(found: list[Topic | Fields]) -> bool:
    return any(isinstance(each, dict) and each["error_code"].retriable for each in found)


async def _find(
    call: KafkaCall, name: str | None, topic_id: bytes, *, is_confirmed: bool, creates: bool
) -> Topic | Fields:
    """Look up a topic by name or id. On failure, return the error entry for the Metadata response."""
    try:
        if name and topic_id == _NO_ID:
            return await _named(call, name, creates and is_confirmed)
        if (topic := call.context.brokers.topic_with_id(topic_id)) is None:
            code = ErrorCode.invalid_topic_exception if topic_id == _NO_ID else ErrorCode.unknown_topic_id
            raise KafkaError(code)
        return call.topic(topic.name)
    except (Refusal, RaftError, KafkaError) as error:
        code = failure(error, PARTITIONS)["error_code"]
        is_missing = depends_on_state(error) or code == ErrorCode.unknown_topic_id
        if code.retriable and not (is_missing and is_confirmed):
            code = ErrorCode.leader_not_available
        return {"name": name, "topic_id": topic_id, "error_code": code}


async def _named(call: KafkaCall, name: str, creates: bool) -> Topic:
    if creates and call.context.raft_group.machine.topics.named(name) is None:
        creation = service_pb2.CreateTopicRequest(name=name, partitions=call.context.kafka.default_partitions)
        try:
            await call.native(Method.CREATE_TOPIC, creation, service_pb2.TopicResponse)
        except Refusal as refusal:
            if refusal.refused.reason is not Reason.TOPIC_EXISTS:
                raise
        await call.context.brokers.confirm()
    return call.topic(name)


def _encoded(
    kind: Any, name: str, topic_id: bytes, count: int, is_internal: bool, operations: int, led: _Leadership
) -> bytes:
    """Encode one topic of a Metadata response. Its partitions differ only in their numbers."""
    rest = encode(fields_of(kind)["partitions"].struct, led.partition(0))[_INDEX.size :]
    partitions = b"".join([_INDEX.pack(led.error_code, number) + rest for number in range(count)])
    topic = {
        "name": name,
        "topic_id": topic_id,
        "is_internal": is_internal,
        "topic_authorized_operations": operations,
    }
    return encode_around(kind, topic, "partitions", count, partitions)


_cached = lru_cache(maxsize=MAX_PARTITIONS // 4)(_encoded)


def _cluster(call: KafkaCall, request: Fields, view: ClusterView) -> Fields:
    with_operations = request.get("include_cluster_authorized_operations")
    return {
        "throttle_time": call.throttled_ms,
        "brokers": [{"broker_id": each.node_id, **each._asdict()} for each in view.brokers],
        "cluster_id": call.context.brokers.cluster_id or None,
        "controller_id": call.coordinator.node_id,
        "cluster_authorized_operations": cluster_operations(call.caller)
        if with_operations
        else NOT_REQUESTED,
    }


async def describe_cluster(call: KafkaCall, request: Fields) -> Fields:
    """Describe the brokers."""
    if request.get("endpoint_type", _BROKERS) != _BROKERS:
        return {
            "error_code": ErrorCode.mismatched_endpoint_type,
            "error_message": "DescribeCluster supports only broker endpoints, not controller endpoints",
        }
    await call.context.brokers.confirm()
    return _cluster(call, request, call.view)


async def describe_topic_partitions(call: KafkaCall, request: Fields) -> Fields:
    """Describe topics, a page of partitions at a time. A node that may lack one of them does not respond."""
    is_confirmed = await call.context.brokers.confirm()
    if not is_confirmed and not request["topics"]:
        call.leave_unanswered(MAY_LACK_TOPICS)
    names = sorted({each["name"] for each in request["topics"]}) or [
        each.name for each in call.visible_topics()
    ]
    cursor = request["cursor"] or {"topic_name": "", "partition_index": 0}
    remaining, view = min(max(1, request["response_partition_limit"]), _PARTITIONS_PER_PAGE), call.view
    led = _Leadership.of(view, view.current_leader_id)
    topics: list[Fields] = []
    for name in [each for each in names if each >= cursor["topic_name"]]:
        first = max(0, cursor["partition_index"]) if name == cursor["topic_name"] else 0
        if remaining <= 0:
            return {"topics": topics, "next_cursor": {"topic_name": name, "partition_index": first}}
        topic = await _find(call, name, _NO_ID, is_confirmed=is_confirmed, creates=False)
        if not isinstance(topic, Topic):
            if topic["error_code"] == ErrorCode.leader_not_available:  # Connect would fail its task for good
                call.leave_unanswered(MAY_LACK_TOPICS)
                topic["error_code"] = ErrorCode.request_timed_out
            topics.append(topic)
            remaining -= 1
            continue
        numbers = range(first, len(topic.partitions))[:remaining]
        remaining -= len(numbers)
        await call.grow_response(len(numbers))
        topics.append(
            {
                "name": name,
                "topic_id": topic_id_of(topic),
                "is_internal": is_audit_topic(topic),
                "partitions": [led.partition(number) for number in numbers],
                "topic_authorized_operations": topic_operations(call.caller, name),
            }
        )
        if numbers and numbers.stop < len(topic.partitions):
            return {"topics": topics, "next_cursor": {"topic_name": name, "partition_index": numbers.stop}}
    return {"topics": topics}


def topic_operations(caller: Caller, name: str) -> int:
    """Return the caller's authorized operations on a topic, as Kafka ACL bits."""
    return sum(bits for method, bits in _TOPIC.items() if caller.calling(method).sees(name))


def group_operations(caller: Caller, name: str) -> int:
    """Return the caller's authorized operations on a group, as Kafka ACL bits."""
    return sum(bits for method, bits in _GROUP.items() if caller.calling(method).sees_group(name))


def cluster_operations(caller: Caller) -> int:
    """Return the caller's authorized operations on the cluster, as Kafka ACL bits."""
    granted = sum(bits for method, bits in _CLUSTER.items() if caller.calling(method).sees("*"))
    return granted | _DESCRIBE | _DESCRIBE_CONFIGS
