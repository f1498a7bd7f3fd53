"""A valid request, and its expected errors, for every version of every Kafka API."""

from __future__ import annotations

from uuid import uuid4

from quorumlog.node.kafka.apis import APIS
from tests.support.kafka.wire import TOPIC_RESOURCE, batch

NAMED = {api.name: api for api in APIS.values()}
TRANSACTIONAL = "AddPartitionsToTxn", "AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn"
ERRORS_OF_VERSIONS = {
    ("SaslHandshake", 0): {"unsupported_version"},
    ("DescribeGroups", 6): {"group_id_not_found"},
}
# The errors for a request of `values_for`. No member has joined its group, no producer has its transactional
# id, and the listener has no SASL.
ERRORS = {
    **{api: {"invalid_producer_id_mapping"} for api in TRANSACTIONAL},
    "DescribeTransactions": {"transactional_id_not_found"},
    **{f"{verb}Acls": {"security_disabled"} for verb in ("Describe", "Create", "Delete")},
    "ShareGroupHeartbeat": {"unsupported_version"},
    "ConsumerGroupDescribe": {"group_id_not_found"},
    "Heartbeat": {"unknown_member_id"},
    "JoinGroup": {"invalid_session_timeout"},
    "LeaveGroup": {"unknown_member_id"},
    "SyncGroup": {"unknown_member_id"},
    "DeleteGroups": {"group_id_not_found"},
    "OffsetDelete": {"group_id_not_found"},
    "SaslAuthenticate": {"illegal_sasl_state"},
    "SaslHandshake": {"unsupported_sasl_mechanism"},
}


def versions(name):
    api = NAMED[name]
    # kio has no classes for the older versions.
    return range({"Produce": 3, "CreateTopics": 2}.get(name, api.lowest), api.highest + 1)


def values_for(api, topic):
    name, group = topic.name, f"group-{uuid4()}"
    values = dict.fromkeys(("name", "topic", "topic_name", "resource_name"), name)
    values |= {"topic_id": topic.topic_id, "topic_names": [name], "resource_type": TOPIC_RESOURCE}
    values |= {"group_id": group, "key": group, "acks": -1, "records": batch(b"v"), "member_id": "member"}
    values |= {"coordinator_keys": [group], "groups_names": [group], "protocol_type": "consumer"}
    values |= {"states_filter": [], "types_filter": [], "configuration_keys": None, "transactional_id": None}
    values |= {"configs": [{"name": "retention.ms", "value": "60000"}], "assignments": []}
    if api in TRANSACTIONAL:
        values |= {"transactional_id": "tx", "v3_and_below_transactional_id": "tx", "member_id": ""}
    return values | {
        "CreateTopics": {"name": f"new-{name}", "num_partitions": 1, "replication_factor": 1},
        "ConsumerGroupDescribe": {"group_ids": [group]},
        "ConsumerGroupHeartbeat": {"subscribed_topic_names": [name], "topic_partitions": []}
        | {"rebalance_timeout": 1_000},
        "CreatePartitions": {"count": 2},
        "DeleteTopics": {"name": None},
        "DescribeGroups": {"groups": [group]},
        "ListConfigResources": {"resource_types": [TOPIC_RESOURCE]},
        "OffsetCommit": {"member_id": ""},
        "OffsetFetch": {"member_id": None},
    }.get(api, {})
