"""DescribeLogDirs, DescribeQuorum and ListPartitionReassignments."""

from __future__ import annotations

import asyncio
import shutil
from typing import Final

from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import CLUSTER
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import admission, outcome
from quorumlog.node.reading.selection import TopicPartition

_METADATA_TOPIC: Final = "__cluster_metadata"  # Kafka's name for the Raft log


async def describe_log_dirs(call: KafkaCall, request: Fields) -> Fields:
    """Describe this node's one data directory, with the size of each partition."""
    if refused := await admission(call):
        return refused
    path = str(call.context.config.data)
    return {"results": [await outcome(_directory(call, request), CLUSTER, log_dir=path)]}


async def _directory(call: KafkaCall, request: Fields) -> Fields:
    asked = (
        None
        if request["topics"] is None
        else {each["topic"]: set(each["partitions"]) for each in request["topics"]}
    )
    topics = []
    for topic in call.visible_topics():
        numbers = [
            each
            for each in range(len(topic.partitions))
            if asked is None or each in asked.get(topic.name, ())
        ]
        sizes = {
            each: await call.context.raft_group.lookups.size(TopicPartition(topic, each)) for each in numbers
        }
        if sizes:
            await call.grow_response(len(sizes), len(topic.name))
            partitions = [{"partition_index": each, "partition_size": size} for each, size in sizes.items()]
            topics.append({"name": topic.name, "partitions": partitions})
            await yield_now()
    usage = await asyncio.to_thread(shutil.disk_usage, call.context.config.data)
    return {"topics": topics, "total_bytes": usage.total, "usable_bytes": usage.free}


async def describe_quorum(call: KafkaCall, request: Fields) -> Fields:
    """Describe the Raft group. Only the leader knows the other members' log end offsets."""
    return await outcome(_quorum(call), CLUSTER)


async def _quorum(call: KafkaCall) -> Fields:
    call.caller.admit()
    await call.context.brokers.confirm()
    consensus, view = call.context.raft_group.consensus, call.view
    ends = {name: peer.match_index + 1 if peer.match_index else -1 for name, peer in consensus.peers.items()}
    replicas: dict[bool, list[Fields]] = {False: [], True: []}
    for name, member in consensus.members.items():
        end = ends.get(name, consensus.commit_index + 1)
        replicas[member.learner].append({"replica_id": member.number, "log_end_offset": end})
    partition = {
        "leader_id": view.current_leader_id,
        "leader_epoch": view.epoch,
        "high_watermark": consensus.commit_index + 1,
        "current_voters": replicas[False],
        "observers": replicas[True],
    }
    return {
        "topics": [{"topic_name": _METADATA_TOPIC, "partitions": [partition]}],
        "nodes": [
            {"node_id": each.node_id, "listeners": [{"name": "KAFKA", **each._asdict()}]}
            for each in view.brokers
        ],
    }


async def list_partition_reassignments(call: KafkaCall, request: Fields) -> Fields:
    """Return no reassignments, because every voter stores every partition."""
    return await admission(call) or {"topics": []}
