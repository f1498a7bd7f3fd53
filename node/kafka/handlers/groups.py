"""DescribeGroups, ListGroups and DeleteGroups. Native groups appear with the protocol type `quorumlog`."""

from __future__ import annotations

from typing import Final

from quorumlog.node.kafka.call import NOT_REQUESTED, KafkaCall
from quorumlog.node.kafka.codec.errors import GROUPS, ErrorCode, KafkaError
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import ReadBarrier, outcome
from quorumlog.node.kafka.handlers.membership import coordinating
from quorumlog.node.kafka.handlers.metadata import group_operations
from quorumlog.node.machine.group.group import Group
from quorumlog.node.raft_group.yield_budget import sliced
from quorumlog.node.service.group.classic.rebalance import ClassicMember, Rebalancer, State
from quorumlog.node.service.group.classic.subscriptions import (
    CONSUMER,
    assigned_partitions,
    subscribed_topics,
)
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method

_NATIVE: Final = "quorumlog"
_CLASSIC: Final = "classic"
_MEMBER_BYTES: Final = 1_024  # an allowance for a member's ids and host


async def describe_groups(call: KafkaCall, request: Fields) -> Fields:
    """Describe groups with their members."""
    barrier, names = ReadBarrier(call), dict.fromkeys(request["groups"])

    async def describe(name: str) -> Fields:
        manager = await coordinating(call, name)
        await barrier()
        group, rebalancer = call.context.raft_group.machine.groups.named(name), manager.rebalancer(name)
        members = rebalancer.members.values()
        count = len(members) or (len(group.members) if group is not None else 0)
        opaque = sum(
            len(each.protocols.get(rebalancer.protocol, b"")) + len(each.assignment) for each in members
        )
        await call.grow_response(count, count * _MEMBER_BYTES + opaque)
        with_operations = request.get("include_authorized_operations")
        entry = {
            "authorized_operations": group_operations(call.caller, name) if with_operations else NOT_REQUESTED
        }
        if group is not None:
            return entry | _summary(group, rebalancer) | _details(call, group, rebalancer)
        if call.version >= 6:
            entry |= {"error_code": ErrorCode.group_id_not_found}
        return entry | {"group_state": "Dead"}

    return {"groups": [await outcome(describe(name), GROUPS, group_id=name) for name in names]}


def _is_native(group: Group, rebalancer: Rebalancer) -> bool:
    return not group.is_classic and not rebalancer.members


def _summary(group: Group, rebalancer: Rebalancer) -> Fields:
    if _is_native(group, rebalancer):
        return {"group_state": State.STABLE if group.members else State.EMPTY, "protocol_type": _NATIVE}
    return {"group_state": rebalancer.state, "protocol_type": rebalancer.protocol_type}


def _details(call: KafkaCall, group: Group, rebalancer: Rebalancer) -> Fields:
    if _is_native(group, rebalancer):
        natives = group.members.values()
        return {
            "members": [
                {"member_id": str(m.member_id), "client_id": m.client_id[:249], "client_host": m.host[:249]}
                for m in natives
            ]
        }
    is_stable = rebalancer.state is State.STABLE
    members = [
        {
            "member_id": each.kafka_id,
            "group_instance_id": each.instance_id or None,
            "client_id": each.client_id,
            "client_host": f"/{each.host}",
            **(_opaque(call, each, rebalancer) if is_stable else {}),
        }
        for each in rebalancer.members.values()
    ]
    return {"protocol_data": rebalancer.protocol if is_stable else "", "members": members}


def _opaque(call: KafkaCall, member: ClassicMember, rebalancer: Rebalancer) -> Fields:
    """Return a member's metadata and assignment, unless they name a topic that the caller may not see."""
    metadata = member.protocols[rebalancer.protocol]
    if rebalancer.protocol_type == CONSUMER:
        named = {*subscribed_topics(metadata), *assigned_partitions(member.assignment)}
        if not all(map(call.caller.calling(Method.LIST_TOPICS).sees, named)):
            return {}
    return {"member_metadata": metadata, "member_assignment": member.assignment}


async def list_groups(call: KafkaCall, request: Fields) -> Fields:
    """List the groups that the caller may see. Followers list none, as clients merge all brokers' lists."""
    manager, consensus = call.context.services.classic, call.context.raft_group.consensus
    if not await call.context.brokers.confirm() or (consensus.is_leader and not manager.is_ready):
        return {"error_code": ErrorCode.coordinator_load_in_progress}
    states, types = (
        {each.lower() for each in request.get(key, ())} for key in ("states_filter", "types_filter")
    )
    if not manager.is_ready or (types and _CLASSIC not in types):
        return {}
    await call.grow_response(len(call.context.raft_group.machine.groups))
    groups = [
        {"group_id": group.name, "group_type": _CLASSIC} | _summary(group, manager.rebalancer(group.name))
        async for group in sliced(call.context.raft_group.machine.groups, each_us=10)
        if call.caller.sees_group(group.name)
    ]
    return {"groups": [each for each in groups if not states or each["group_state"].lower() in states]}


async def delete_groups(call: KafkaCall, request: Fields) -> Fields:
    """Delete groups without members."""

    async def delete(name: str) -> None:
        manager = await coordinating(call, name)
        if manager.rebalancer(name).members:  # the members of a first rebalance are not replicated yet
            raise KafkaError(ErrorCode.non_empty_group)
        await manager.replicated(name)
        await call.native(
            Method.DELETE_GROUP, service_pb2.DeleteGroupRequest(group=name), service_pb2.GroupChange
        )

    return {
        "results": [await outcome(delete(name), GROUPS, group_id=name) for name in request["groups_names"]]
    }
