"""Serves the bidirectional stream between the leader and one member of a consumer group or queue."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, Protocol

from quorumlog.node.base.leadership import not_leader
from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.base.signal import Signal
from quorumlog.node.machine.group.group import Group, Member
from quorumlog.node.machine.group.memberships import unknown_member
from quorumlog.node.machine.result import MemberJoined, Refused
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_all, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import StreamCall, WriteRouter, handles, parse
from quorumlog.node.service.authorization import trusted_subscription
from quorumlog.node.service.group.manager import GroupManager, group_of
from quorumlog.node.service.group.member_partitions import MemberPartitions
from quorumlog.node.service.group.queue.member_jobs import MemberJobs
from quorumlog.node.service.group.requests import group_named, require_quota, settings_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn

_HEARTBEATS: Final = 3  # per lease; after half a lease without a response, a member tries another route
_LEAVE_OFFSETS: Final = 1_024  # in one entry: applying more would delay other clients
_RESPONSES_MAX: Final = 100  # the limit on unsent responses

pb = service_pb2

_ALIVE: Final = pb.GroupMessage(alive=pb.MemberAlive())


class MemberWork(Protocol):
    """The interface for giving a group member its work: partitions to a consumer, or jobs to a worker."""

    async def take(self, message: service_pb2.MemberMessage) -> service_pb2.GroupMessage | None:
        """Handle a message from the group member. Return the response, or None if there is none yet."""

    def updates(self, group: Group) -> Iterable[service_pb2.GroupMessage]:
        """Return the messages about assigned or revoked partitions or jobs that are still to be sent."""

    def leaving(self, leave: service_pb2.MemberLeave) -> Sequence[entry_pb2.Operation]:
        """Return the operations, such as a final offset commit, to replicate when the member leaves."""

    def end(self) -> None:
        """Clean up after the group member's stream has ended."""


class MemberSession:
    """Joins a member to its group, reads its requests, and writes responses and updates."""

    def __init__(self, raft_group: RaftGroup, manager: GroupManager, call: StreamCall) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._manager = manager
        self._call = call
        self.awake = Signal()  # fired when there is something to write, or the stream must end
        self._group_id = 0
        self._member_id = 0
        self._responses: deque[service_pb2.GroupMessage] = deque()
        self._work: MemberWork
        self._join_request = pb.MemberJoin()
        self._heartbeats = 0  # the number of `awake` signals due to heartbeats, which cause no updates
        self._written = Signal()  # there is buffer space for more responses
        self._why: Exception | None = None  # why the stream must end
        self._has_left = False

    async def run(self) -> None:
        """Serve the member until it leaves, disconnects or is removed."""
        raw = await self._call.read()
        message = await parse(pb.MemberMessage, raw or b"")
        if not message.HasField("join"):
            raise Refusal(Reason.BAD_REQUEST, "a member's first message must be `join`")
        await self._join(message.join)
        heartbeat_ms = message.join.lease_ms // _HEARTBEATS
        self._responses.append(
            pb.GroupMessage(
                welcome=pb.MemberWelcome(
                    member_id=self._member_id,
                    heartbeat_ms=heartbeat_ms,
                    group_id=self._group_id,
                    settings=self._group().settings,
                )
            )
        )
        self._manager.attach(self, self._member_id, self._group_id)
        self._work = self._held(message.join)
        reader = spawn(self._read())
        try:
            await self._write_news(reader)
        finally:
            reader.cancel()
            self._work.end()
            self._manager.detach(self, self._member_id, None if self._has_left else self._member())

    def stop(self, why: Exception) -> None:
        """End the stream with this error."""
        self._why = self._why or why
        self.awake.fire()

    # Joining.

    async def _join(self, join: service_pb2.MemberJoin) -> None:
        self._join_request = join
        self._check_rights()
        caller = self._call.caller
        try:
            settings = settings_of(join.settings, join.dead_letters, self._raft_group, caller)
        except Refusal as refusal:
            is_new = self._raft_group.machine.groups.named(join.group) is None
            if is_new or refusal.refused.reason is not Reason.UNKNOWN_TOPIC:
                raise
            settings = None  # only a new group takes them; a worker may outlive its dead-letter topic
        wanted = entry_pb2.CreateGroup(name=join.group, kind=join.kind, settings=settings)
        group = await group_named(self._raft_group, wanted, caller, PROPOSAL_S)
        if (entry_pb2.GROUP_ORDERED if group.is_kafka else group.kind) != join.kind:
            how = "client.queue()" if group.kind == entry_pb2.GROUP_QUEUE else "client.consumer()"
            problem = f"{group.name} cannot be both a queue and a consumer group: use {how} or another name"
            raise Refusal(Reason.BAD_REQUEST, problem)
        self._group_id = group.group_id
        await self._subscribe()
        member = self._member()
        if member is not None:
            self._manager.on_heartbeat(member)

    def _held(self, join: service_pb2.MemberJoin) -> MemberWork:
        group = self._group()
        if group.kind == entry_pb2.GROUP_QUEUE:
            queues, wake = self._manager.queues, self.awake.fire
            return MemberJobs(self._raft_group, queues, group, self._member_id, join, self._call.caller, wake)
        return MemberPartitions(
            self._raft_group, self._manager, group.group_id, self._member_id, join.held, self._call.owner
        )

    async def _subscribe(self) -> None:
        join, group, caller = self._join_request, self._group(), self._call.caller
        topics, globs = trusted_subscription(
            caller, self._machine, group, join, self._manager.subscribers.matching
        )
        identity = caller.identity
        request = entry_pb2.JoinGroup(
            group_id=group.group_id,
            uuid=join.uuid,
            instance_id=join.instance_id,
            client_id=join.client_id,
            identity=identity.name if identity is not None else "",
            host=join.host,
            topics=topics,
            globs=globs,
            lease_ms=join.lease_ms,
        )
        known = group.with_uuid(join.uuid)
        if known is not None and known == Member.joining(known.member_id, request, known.joined_ms):
            self._member_id = known.member_id  # it rejoined unchanged, so no entry is needed
        else:
            if known is None and request.identity:
                members = (
                    member for each in self._machine.groups.active() for member in each.members.values()
                )
                count = sum(member.identity == request.identity for member in members)
                require_quota(self._raft_group, request.identity, "max_members", count, "consumers in groups")
            _, joined = await propose_one(
                self._raft_group, entry_pb2.Operation(join_group=request), PROPOSAL_S, owner=self._call.owner
            )
            assert isinstance(joined, MemberJoined), f"expected a MemberJoined result, got {joined!r}"
            self._member_id = joined.member_id

    def _check_rights(self) -> None:
        """Raise Refusal unless the caller may still consume in the group."""
        caller, join = self._call.caller, self._join_request
        caller.require_group(join.group)
        for topic in (*join.topics, *join.globs):  # a grant covers a pattern if it covers its text
            caller.require(topic)

    def _group(self) -> Group:
        return group_of(self._machine.groups.find(self._group_id))

    def _member(self) -> Member | None:
        found = self._machine.groups.find(self._group_id)
        return None if isinstance(found, Refused) else found.members.get(self._member_id)

    # Reading.

    async def _read(self) -> None:
        while (raw := await self._call.read()) is not None:
            message = await parse(pb.MemberMessage, raw)
            member = self._member()
            if member is None:
                return
            self._check_rights()
            self._manager.on_heartbeat(member)
            kind = message.WhichOneof("message")
            if kind == "alive":
                self._manager.on_poll_delay(self._group_id, member, message.alive.busy_ms)
                self._responses.append(_ALIVE)
                self._heartbeats += 1
            elif kind == "join":  # only the subscription changes
                topics = pb.MemberJoin(topics=message.join.topics, globs=message.join.globs)
                self._join_request.ClearField("topics")
                self._join_request.ClearField("globs")
                self._join_request.MergeFrom(topics)
                self._check_rights()
                await self._subscribe()
            elif kind == "leave":
                await self._leave(message.leave)
                return
            elif (answer := await self._work.take(message)) is not None:
                self._responses.append(answer)
            self.awake.fire()
            while len(self._responses) >= _RESPONSES_MAX:
                # The member sends requests without reading responses.
                await self._written.wait(self._written.count)

    async def _leave(self, leave: service_pb2.MemberLeave) -> None:
        """Commit a leaving member's final offsets, then remove it from the group unless `leave.keep`."""
        self._has_left = True
        while len(leave.offsets) > _LEAVE_OFFSETS:
            part = pb.MemberLeave(offsets=leave.offsets[-_LEAVE_OFFSETS:], keep=leave.keep)
            del leave.offsets[-_LEAVE_OFFSETS:]
            with suppress(Refusal):
                for operation in self._work.leaving(part):
                    await propose_all(self._raft_group, [operation], PROPOSAL_S, self._call.owner)
        operations = list(self._work.leaving(leave))
        if not leave.keep:
            leaving = entry_pb2.LeaveGroup(
                group_id=self._group_id, member_ids=[self._member_id], reason="it was closed"
            )
            operations.append(entry_pb2.Operation(leave_group=leaving))
        while operations:
            try:
                committed = await propose_all(self._raft_group, operations, PROPOSAL_S, self._call.owner)
            except Refusal:  # one of the partitions was reassigned: leave without a commit
                operations = operations[1:]
            else:
                token = token_at(self._machine, committed.index)
                self._responses.append(pb.GroupMessage(committed=pb.MemberCommitted(token=token)))
                return

    # Writing.

    async def _write_news(self, reader: asyncio.Task[None]) -> None:
        reader.add_done_callback(lambda _: self.awake.fire())
        told = -1
        while True:
            seen = self.awake.count
            changes = seen - self._heartbeats
            while self._responses:
                await self._call.write(self._responses.popleft().SerializeToString())
                self._written.fire()
            if reader.done():
                reader.result()
                if self._has_left:
                    return
            if self._why is not None:
                raise self._why
            if not self._raft_group.consensus.is_leader:
                raise not_leader(self._raft_group.consensus)
            if reader.done() and self._member() is not None:
                return  # the member has disconnected
            if changes != told:
                for message in self._updates():
                    await self._call.write(message.SerializeToString())
                told = changes
            await self.awake.wait(seen)

    def _updates(self) -> Iterable[service_pb2.GroupMessage]:
        """Return the updates not yet sent to the member. Raises Refusal if it was removed."""
        group = self._group()
        if self._member_id not in group.members:
            raise Refusal.of(unknown_member(group, self._member_id))
        return self._work.updates(group)


class GroupStreams:
    """Serves the streams of group members. After a failover they reconnect, and keep their assignments."""

    def __init__(self, raft_group: RaftGroup, manager: GroupManager, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._manager = manager
        self._router = router
        self._sessions: dict[MemberSession, None] = {}  # in order of arrival

    @handles(Method.JOIN_GROUP)
    async def run(self, _raw: bytes, call: StreamCall) -> None:
        """Serve a group member's stream on the leader, or proxy it to the leader from a follower."""
        connect_s = call.time_left_s(self._raft_group.leader_wait_s)
        if await self._router.relay(Method.JOIN_GROUP, call, connect_s):
            return
        await call.accept()
        session = MemberSession(self._raft_group, self._manager, call)
        self._sessions[session] = None
        try:
            await session.run()
        finally:
            self._sessions.pop(session, None)

    def stop(self) -> None:
        """End all streams."""
        for session in self._sessions:
            session.stop(shutting_down())
