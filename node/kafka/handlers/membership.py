"""FindCoordinator, JoinGroup, SyncGroup, Heartbeat and LeaveGroup."""

from __future__ import annotations

import asyncio
import uuid
from functools import lru_cache
from typing import Any, Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import sliced
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import GROUPS, ErrorCode, KafkaError
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.codec.writer import encode
from quorumlog.node.kafka.handlers.items import outcome
from quorumlog.node.machine.group.classic import is_open_to_kafka
from quorumlog.node.machine.group.group import Group, Member
from quorumlog.node.machine.group.groups import MAX_NAME_BYTES
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.service.group.classic.manager import ClassicManager
from quorumlog.node.service.group.classic.rebalance import ClassicMember, GroupError, JoinResult, Rebalancer
from quorumlog.node.service.group.classic.subscriptions import CONSUMER, subscribed_topics
from quorumlog.node.service.group.requests import group_named, require_quota
from quorumlog.proto import entry_pb2
from quorumlog.proto.methods import Method

SESSION_MS: Final = range(1_000, 1_800_001)  # Kafka's maximum
_GROUP, _TRANSACTION = 0, 1  # types of coordinators
MIXED_PROTOCOLS: Final = "a group cannot have members of both group protocols: stop the others first"
CLIENT_ID_LENGTH: Final = 100  # longer client ids are truncated


async def find_coordinator(call: KafkaCall, request: Fields) -> Fields:
    """Return the leader, which coordinates every group and transaction."""
    await call.context.brokers.confirm()
    kind, found = request.get("key_type", _GROUP), call.coordinator._asdict()

    async def find(key: str) -> Fields:
        if kind == _TRANSACTION:
            # An operator may describe the transactions of others.
            if call.caller.identity is None or not call.caller.calling(Method.LIST_PRODUCERS).sees("*"):
                call.require_transactional_id(key)
        elif kind == _GROUP:
            call.caller.require_group(key)
        else:
            raise call.unserved(ErrorCode.invalid_request, "only groups and transactions have a coordinator")
        return found

    keys = request["coordinator_keys"] if call.version >= 4 else [request["key"]]
    entries = [
        await outcome(find(key), GROUPS, key=key, node_id=-1, port=-1)
        async for key in sliced(dict.fromkeys(keys), each_us=20)
    ]
    return {"coordinators": entries} if call.version >= 4 else entries[0]


async def coordinating(
    call: KafkaCall, name: str, not_ready: ErrorCode = ErrorCode.coordinator_load_in_progress
) -> ClassicManager:
    """Return the coordinator of Kafka groups. Raises if this node does not lead, or access is denied.

    A new leader raises `not_ready` at first. For Heartbeat and SyncGroup, the default is fatal to aiokafka.
    """
    call.caller.require_group(name)
    manager, consensus = call.context.services.classic, call.context.raft_group.consensus
    if not manager.is_ready and consensus.leader_id == consensus.node_id:
        raise KafkaError(not_ready)
    manager.now_s()
    return manager


def audit_operator(call: KafkaCall, name: str) -> None:
    """Treat a caller that may not join the group as an operator, and audit its request.

    Raises Refusal if such a caller does not have permission to reset the group's offsets.
    """
    if not call.caller.calling(Method.JOIN_GROUP).sees_group(name):
        call.caller.calling(Method.SEEK_GROUP).require_group(name)


async def kafka_group(call: KafkaCall, name: str) -> Group:
    """Return a group that Kafka consumers may use, creating it if necessary."""
    group = await group_named(
        call.context.raft_group, entry_pb2.CreateGroup(name=name), call.caller, PROPOSAL_S
    )
    if not is_open_to_kafka(group):
        raise KafkaError(ErrorCode.inconsistent_group_protocol)
    return group


def incremental_group(call: KafkaCall, name: str) -> Group | None:
    """Return the group with this name if it has members that use the consumer protocol (KIP-848)."""
    group = call.context.raft_group.machine.groups.named(name)
    return group if group is not None and group.is_incremental and group.members else None


def incremental_member(group: Group, kafka_id: str, epoch: int, stale: ErrorCode) -> Member:
    """Return the member that a request about offsets names. Raises `stale` for an impossible epoch.

    Whether an older epoch may commit depends on the partitions, and the state machine decides that.
    """
    if (member := group.with_kafka_id(kafka_id)) is None:
        raise KafkaError(ErrorCode.unknown_member_id)
    if not 0 < epoch <= member.epoch:
        raise KafkaError(stale)
    return member


def current_member(rebalancer: Rebalancer, request: Fields, generation: int) -> ClassicMember:
    """Return the member that a request names. Raises GroupError unless it is in this generation."""
    return rebalancer.current(*_member_of(request), generation)


async def join_group(call: KafkaCall, request: Fields) -> Fields:
    """Join a group, and wait for its next generation."""
    return await outcome(_join(call, request), GROUPS, member_id=request["member_id"])


async def _join(call: KafkaCall, request: Fields) -> Fields:
    name, is_new, protocol_type = request["group_id"], not request["member_id"], request["protocol_type"]
    manager = await coordinating(call, name)
    member = _participant(call, request)
    await kafka_group(call, name)
    if incremental_group(call, name) is not None:
        raise call.unserved(ErrorCode.inconsistent_group_protocol, MIXED_PROTOCOLS)
    rebalancer = manager.rebalancer(name)
    before = rebalancer.members.get(member.kafka_id)
    manager.check_capacity(name, before is None, member.size - (before.size if before is not None else 0))
    if before is None and member.identity and not (is_new and rebalancer.has_instance(member.instance_id)):
        try:
            count = manager.members_of(member.identity)
            require_quota(call.context.raft_group, member.identity, "max_members", count, "members of groups")
        except Refusal as refusal:
            manager.report_full(name, "group_members", refusal.refused.message)
            raise GroupError("group_max_size_reached") from None
    if is_new and not member.instance_id and call.version >= 4:
        rebalancer.offer(member, protocol_type, manager.now_s())
        manager.changed(name, rebalancer)
        return {"error_code": ErrorCode.member_id_required, "member_id": member.kafka_id}
    waiter = _Waiter()
    member.on_join = waiter.end
    try:
        rebalancer.join(member, protocol_type, manager.now_s(), is_new=is_new)
    except GroupError as error:
        if error.code == "group_max_size_reached":
            problem = f"the limit of {len(rebalancer.members)} members in one group is reached"
            manager.report_full(name, "group_members", problem)
        raise
    manager.changed(name, rebalancer)
    joined: JoinResult = await waiter.outcome()
    # Before version 9, only naming another leader stops a rejoining static leader from assigning.
    hides_lead = joined.keeps_assignment and joined.members and call.version < 9
    members = [] if hides_lead else joined.members
    return {
        "generation_id": joined.generation,
        "protocol_type": protocol_type,
        "protocol_name": joined.protocol,
        "leader": f"{joined.leader}-before" if hides_lead else joined.leader,
        "skip_assignment": joined.keeps_assignment and bool(members),
        "member_id": member.kafka_id,
        "members": [
            {"member_id": kafka_id, "group_instance_id": instance_id or None, "metadata": metadata}
            for kafka_id, instance_id, metadata in members
        ],
    }


def _participant(call: KafkaCall, request: Fields) -> ClassicMember:
    session_ms, instance_id = request["session_timeout"], request.get("group_instance_id") or ""
    if session_ms not in SESSION_MS:
        raise KafkaError(ErrorCode.invalid_session_timeout)
    if max(len(instance_id), len(request["protocol_type"])) > MAX_NAME_BYTES:
        raise KafkaError(ErrorCode.invalid_request)
    client_id, identity = call.client_id[:CLIENT_ID_LENGTH], call.caller.identity
    rebalance_ms = request.get("rebalance_timeout", -1)
    protocols = {each["name"]: each["metadata"] for each in request["protocols"]}
    is_consumer = request["protocol_type"] == CONSUMER
    subscribed = subscribed_topics(next(iter(protocols.values()), b"")) if is_consumer else []
    return ClassicMember(
        request["member_id"] or f"{instance_id or client_id}-{uuid.uuid4()}",
        instance_id,
        client_id,
        call.client.host,
        identity.name if identity is not None else "",
        session_ms,
        rebalance_ms if rebalance_ms > 0 else session_ms,
        protocols,
        topics=frozenset(filter(call.caller.sees, subscribed)),
    )


async def sync_group(call: KafkaCall, request: Fields) -> Fields:
    """Wait for the assignment, which the group's leader sends."""
    return await outcome(_sync(call, request), GROUPS)


async def _sync(call: KafkaCall, request: Fields) -> Fields:
    name = request["group_id"]
    manager = await coordinating(call, name, ErrorCode.coordinator_not_available)
    rebalancer = manager.rebalancer(name)
    member = current_member(rebalancer, request, request["generation_id"])
    protocol = {"protocol_type": rebalancer.protocol_type, "protocol_name": rebalancer.protocol}
    if any(request.get(key) not in (None, value) for key, value in protocol.items()):
        raise KafkaError(ErrorCode.inconsistent_group_protocol)
    assignments = {each["member_id"]: each["assignment"] for each in request["assignments"]}
    if assignments:
        replaced = sum(len(each.assignment) for each in rebalancer.members.values())
        manager.check_capacity(name, 0, sum(map(len, assignments.values())) - replaced)
    waiter = _Waiter()
    rebalancer.sync(member, assignments, waiter.end, manager.now_s())
    if rebalancer.unsaved:
        manager.changed(name, rebalancer)
    return protocol | {"assignment": await waiter.outcome()}


async def heartbeat(call: KafkaCall, request: Fields) -> Fields | list[bytes]:
    """Renew a member's session, and report a rebalance in progress."""

    async def beat() -> None:
        manager = await coordinating(call, request["group_id"], ErrorCode.coordinator_not_available)
        rebalancer = manager.rebalancer(request["group_id"])
        member = current_member(rebalancer, request, request["generation_id"])
        rebalancer.heartbeat(member, manager.now_s())

    return await outcome(beat(), GROUPS) or [_alive(call.response_class, call.throttled_ms)]


@lru_cache(maxsize=16)
def _alive(kind: Any, throttled_ms: int) -> bytes:
    return encode(kind, {"throttle_time": throttled_ms})


async def leave_group(call: KafkaCall, request: Fields) -> Fields:
    """Remove members. Before version 3 the request has one member, whose error is the response's error."""

    async def leave() -> Fields:
        name, members = request["group_id"], []
        manager = await coordinating(call, name)
        audit_operator(call, name)
        rebalancer, group = manager.rebalancer(name), incremental_group(call, name)
        for each in request.get("members", [request]):
            entry = {"member_id": each["member_id"], "group_instance_id": each.get("group_instance_id")}
            try:
                if group is not None:
                    await _remove(call, group, *_member_of(each))
                else:
                    rebalancer.leave(*_member_of(each), manager.now_s())
            except GroupError as error:
                entry["error_code"] = ErrorCode[error.code]
            members.append(entry)
        if group is None:
            manager.changed(name, rebalancer)
            await manager.replicated(name)
        return {"members": members} if "members" in request else members[0]

    return await outcome(leave(), GROUPS)


async def _remove(call: KafkaCall, group: Group, kafka_id: str, instance_id: str) -> None:
    """Remove a member of an incremental group for an admin client."""
    member = group.instance(instance_id) if instance_id else group.with_kafka_id(kafka_id)
    if member is None:
        raise GroupError("unknown_member_id")
    if kafka_id not in ("", member.kafka_id):
        raise GroupError("fenced_instance_id")
    leaving = entry_pb2.LeaveGroup(
        group_id=group.group_id, member_ids=[member.member_id], reason="an admin client removed it"
    )
    await propose_one(call.context.raft_group, entry_pb2.Operation(leave_group=leaving), PROPOSAL_S)


def _member_of(request: Fields) -> tuple[str, str]:
    return request["member_id"], request.get("group_instance_id") or ""


class _Waiter:
    """Holds a JoinGroup or SyncGroup request until its result is known. A disconnect removes no member."""

    def __init__(self) -> None:
        self._future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def end(self, result: object) -> None:
        if not self._future.done():
            self._future.set_result(result)

    async def outcome(self) -> Any:
        if isinstance(result := await self._future, GroupError):
            raise result
        return result
