"""The unary RPCs for consumer groups: commit or reset offsets, configure, delete, describe and list."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any, Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.history import Event, lost_count
from quorumlog.node.machine.group.job_acks import JOB_EVENTS
from quorumlog.node.machine.group.ownership import NO_ONE, Ownership
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.node.machine.reserved_topics import (
    has_topics,
    partitions_without_lag,
    queue_id_of,
    visible_lag,
)
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import propose_all
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import WAIT_S
from quorumlog.node.requests.call import Call, Caller, WriteRouter, deadline_of, handles, parse
from quorumlog.node.service.authorization import hiding_names, require_queue_topics, sees_topic
from quorumlog.node.service.group.queue.deletions import Deletions
from quorumlog.node.service.group.queue.inspection import QueueInspection
from quorumlog.node.service.group.requests import group_named, offsets_of, require_dead_letters, settings_of
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MAX_ATTEMPTS, SOUGHT
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import Corrupt, NotReplicated

_OFFSETS_MAX: Final = 10_000  # per request
_SEEK_ATTEMPTS: Final = 5  # one is repeated only if a commit or a rebalance overtakes it
_LEADER_WAIT_S: Final = 0.5  # a description must not fail without a leader
_OFFSET_US: Final = 3  # to look up the topic of an offset
_DESCRIBE_US: Final = 10  # for a partition

pb = service_pb2


class GroupService:
    """Serves group requests. The leader makes changes; any node serves reads from its own state."""

    def __init__(
        self,
        raft_group: RaftGroup,
        router: WriteRouter,
        queues: QueueInspection,
        subscribers: Subscribers,
        deletions: Deletions,
    ) -> None:
        self._deletions = deletions
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._router = router
        self._queues = queues
        self._subscribers = subscribers

    @handles(Method.COMMIT_OFFSETS)
    async def commit(self, raw: bytes, call: Call) -> bytes:
        """Commit offsets for partitions that are not assigned to a member."""
        request = await parse(pb.CommitOffsetsRequest, raw)
        self._check_offsets(request.group, request.offsets, call)

        async def operation(left_s: float) -> entry_pb2.Operation:
            wanted = entry_pb2.CreateGroup(name=request.group)
            group = await group_named(self._raft_group, wanted, call.caller, left_s)
            topics = offsets_of(await self._with_ids(request.offsets))
            commit = entry_pb2.CommitOffsets(group_id=group.group_id, topics=topics)
            return entry_pb2.Operation(commit_offsets=commit)

        return await self._change(Method.COMMIT_OFFSETS, raw, call, operation)

    @handles(Method.SEEK_GROUP)
    async def seek(self, raw: bytes, call: Call) -> bytes:
        """Reset a consumer group's offsets, even for partitions that are assigned to members.

        The reset is also recorded in the offset metadata, with a generation number. A consumer that keeps its
        offsets in its own database uses that number to tell whether the reset is newer than its stored
        offsets.
        """
        request = await parse(pb.SeekGroupRequest, raw)
        self._check_offsets(request.group, request.offsets, call)

        async def apply(left_s: float) -> bytes:
            now_s = asyncio.get_running_loop().time
            deadline_s = now_s() + left_s
            for _ in range(_SEEK_ATTEMPTS):
                if await self._seek_once(request, deadline_s - now_s(), call):
                    token = token_at(self._machine, self._machine.applied_index)
                    return pb.GroupChange(token=token).SerializeToString()
            problem = "the offset reset kept conflicting with commits or rebalances; retry"
            raise Refusal(Reason.FENCED_MEMBER, f"group {request.group}: {problem}")

        return await self._router.submit(Method.SEEK_GROUP, raw, call, apply)

    @handles(Method.CONFIGURE_GROUP)
    async def configure(self, raw: bytes, call: Call) -> bytes:
        """Set a group's settings."""
        request = await parse(pb.ConfigureGroupRequest, raw)
        call.caller.require_group(request.group)

        async def operation(left_s: float) -> entry_pb2.Operation:
            wanted = entry_pb2.CreateGroup(name=request.group, kind=request.kind)
            group = await group_named(self._raft_group, wanted, call.caller, left_s)
            settings = settings_of(request.settings, request.dead_letters, self._raft_group, call.caller)
            require_queue_topics(call.caller, self._machine, group)
            is_own = call.caller.identity is None or call.caller.identity.name == group.creator
            if request.dead_letters and not has_topics(group, self._machine.topics) and not is_own:
                with hiding_names("the topics that the queue may subscribe to"):
                    call.caller.require("*")
            if not request.HasField("dead_letters"):
                settings.dead_letters = group.settings.dead_letters
            old = group.settings  # a queue that already has a limit alone can still be paused or changed
            is_new = (settings.max_attempts, settings.dead_letters) != (old.max_attempts, old.dead_letters)
            if is_new and group.kind == entry_pb2.GROUP_QUEUE:
                require_dead_letters(settings)
            configuration = entry_pb2.ConfigureGroup(group_id=group.group_id, settings=settings)
            return entry_pb2.Operation(configure_group=configuration)

        return await self._change(Method.CONFIGURE_GROUP, raw, call, operation)

    @handles(Method.DELETE_GROUP)
    async def delete(self, raw: bytes, call: Call) -> bytes:
        """Delete a group that has no members."""
        request = await parse(pb.DeleteGroupRequest, raw)
        call.caller.require_group(request.group)

        async def operation(left_s: float) -> entry_pb2.Operation:
            group = self._named(request.group)
            require_queue_topics(call.caller, self._machine, group)  # its delayed jobs are deleted too
            deletion = entry_pb2.DeleteGroup(group_id=group.group_id)
            return entry_pb2.Operation(delete_group=deletion)

        return await self._change(Method.DELETE_GROUP, raw, call, operation)

    @handles(Method.DESCRIBE_GROUP)
    async def describe(self, raw: bytes, call: Call) -> bytes:
        """Describe a group's members, offsets and lag, from a consistent view of this node's state."""
        request = await parse(pb.DescribeGroupRequest, raw)
        call.caller.require_group(request.group)
        await self._raft_group.freshness.admit(request, deadline_of(call, WAIT_S))
        group = await self._raft_group.freshness.find(
            lambda: self._named(request.group), deadline_of(call, WAIT_S)
        )
        response = pb.DescribeGroupResponse(
            name=group.name,
            group_id=group.group_id,
            settings=group.settings,
            generation=group.generation,
            events=self._events(group),
            token=token_at(self._machine, self._machine.applied_index),
            kind=group.kind,
            dead_letters=self._name_of(group.settings.dead_letters),
            is_assigning=not group.is_classic and self._subscribers.is_waiting(group),
        )
        for topic_id, ownership in group.topics.items():
            if ownership.dead or ownership.expired or ownership.redriven:
                name = self._name_of(topic_id)
                response.given_up.add(
                    topic=name, dead=ownership.dead, expired=ownership.expired, redriven=ownership.redriven
                )
        for member in group.members.values():
            described = member.to_state()
            # The uuid would allow impersonating this member, and the others can name hidden topics.
            for name in ("uuid", "metadata", "assignment", "regex", "matched"):
                described.ClearField(name)
            response.members.append(described)
        budget, most = YieldBudget(), group.settings.max_attempts or MAX_ATTEMPTS
        is_ordered = group.kind == entry_pb2.GROUP_ORDERED
        stops = group.settings.on_gap == entry_pb2.GAP_STOP
        for topic, ownership, bounds in self._copied_topics(group, set(request.topics)):
            for partition, (start, end) in enumerate(bounds):
                each = response.partitions.add(topic=topic.name, partition=partition, start=start, end=end)
                _describe_offset(each, ownership, most)
                if is_ordered and each.HasField("offset") and each.offset < start:  # see Groups.wake
                    if stops and partition not in ownership.stopped_at:
                        each.stopped_at = each.offset
                    each.offset = start
                if each.HasField("offset") or not group.is_kafka:  # as Group.lag
                    each.waiting_since_ms = await self._appended_ms(topic, each)
                await budget.spend(_DESCRIBE_US)
        if request.with_redriven:
            response.redriven.extend(self._queues.redriven(group))
        if request.with_jobs and group.kind == entry_pb2.GROUP_QUEUE:
            response.jobs.CopyFrom(await self._jobs(group, call))
        _hide_topics(response, call.caller)
        _hide_job_errors(response, call.caller)
        return response.SerializeToString()

    @handles(Method.LIST_GROUPS)
    async def list(self, raw: bytes, call: Call) -> bytes:
        """List all groups, with members and lag."""
        request = await parse(pb.ListGroupsRequest, raw)
        await self._raft_group.freshness.admit(request, deadline_of(call, WAIT_S))
        response = pb.ListGroupsResponse(token=token_at(self._machine, self._machine.applied_index))
        budget = YieldBudget()
        for group in sorted(self._machine.groups, key=lambda each: each.name):
            if call.caller.sees_group(group.name):
                await budget.spend(_DESCRIBE_US + group.partition_count)
                if self._machine.groups.named(group.name) is not group:  # deleted meanwhile
                    continue
                topics = [*filter(None, map(self._machine.topics.with_id, group.topics))]
                response.groups.add(
                    name=group.name,
                    members=len(group.members),
                    partitions=sum(len(each.partitions) for each in topics if queue_id_of(each) is None),
                    lag=sum(sum(visible_lag(group, topic)) for topic in topics),
                    kind=group.kind,
                    lag_unknown=not has_topics(group, self._machine.topics)
                    or any(partitions_without_lag(group, topic) for topic in topics),
                )
        return response.SerializeToString()

    # Internal.

    async def _jobs(self, group: Group, call: Call) -> service_pb2.Figures.Queue:
        """Return the leader's figures of a queue, or empty ones if it does not respond in time."""

        async def apply(_left_s: float) -> bytes:
            if (totals := self._queues.totals(group)) is None:
                raise Refusal(Reason.NO_LEADER, "the new leader is not ready yet; retry")
            return pb.DescribeGroupResponse(jobs=totals).SerializeToString()

        raw = pb.DescribeGroupRequest(group=group.name, topics=[""], with_jobs=True).SerializeToString()
        with suppress(Refusal, RaftError, TimeoutError):
            async with asyncio.timeout(min(_LEADER_WAIT_S, call.time_left_s(WAIT_S) / 2)):
                answer = await self._router.submit(Method.DESCRIBE_GROUP, raw, call, apply)
            return pb.DescribeGroupResponse.FromString(answer).jobs
        return pb.Figures.Queue()

    def _repeats_hidden_jobs(self, group: Group, wanted: service_pb2.GroupOffset) -> bool:
        """Return whether a seek would rewind a hidden topic, whose lanes keep a copy of each job."""
        topic, ownership = self._machine.topics.with_id(wanted.topic_id), group.topics.get(wanted.topic_id)
        if topic is None or ownership is None or queue_id_of(topic) != group.group_id:
            return False
        settled = ownership.settled.get(wanted.partition)
        return wanted.offset < max(
            ownership.offset(wanted.partition) or 0, settled.last_end if settled else 0
        )

    async def _seek_once(self, request: service_pb2.SeekGroupRequest, left_s: float, call: Call) -> bool:
        """Try once to reset a group's offsets. Return False if the caller must try again.

        The reset is also noted in the offsets' metadata, so that consumers with an external offset store
        notice it. The attempt fails if a concurrent commit or rebalance leaves an offset without that note.
        """
        offsets, group = await self._with_ids(request.offsets), self._named(request.group)
        offsets = [each for each in offsets if not self._repeats_hidden_jobs(group, each)]
        if not offsets:
            return True
        if group.kind == entry_pb2.GROUP_QUEUE:
            place = self._raft_group.reader.place
            ends = [(place(each.topic, each.partition, each.topic_id), each.offset) for each in offsets]
            await self._deletions.confirm(ends, request.waiting_jobs, group)
        mark = f"{SOUGHT}{(self._machine.applied_index + 1) << STAMP_BITS}"
        seek = entry_pb2.SeekGroup(group_id=group.group_id, topics=offsets_of(offsets))
        seek.drops_waiting = request.waiting_jobs == pb.WAITING_DROP and self._deletions.spares
        commits = _marking(group, offsets, mark)
        marking = [propose_all(self._raft_group, commits, left_s, call.owner)] if commits else []
        operation = entry_pb2.Operation(seek_group=seek)
        seeking = call.writes.propose(self._raft_group, operation, left_s, owner=call.owner)
        *_, outcome = await asyncio.gather(*marking, seeking, return_exceptions=True)
        if isinstance(outcome, BaseException):
            raise outcome
        return not _marking(self._named(request.group), offsets, mark)

    def _check_offsets(self, group: str, offsets: Iterable[service_pb2.GroupOffset], call: Call) -> None:
        call.caller.require_group(group)
        topics = [each.topic for each in offsets]
        if not 1 <= len(topics) <= _OFFSETS_MAX:
            raise Refusal(Reason.BAD_REQUEST, f"offsets: expected 1 to {_OFFSETS_MAX}, got {len(topics)}")
        for topic in dict.fromkeys(topics):
            call.caller.require(topic)

    async def _with_ids(
        self, offsets: Sequence[service_pb2.GroupOffset]
    ) -> Sequence[service_pb2.GroupOffset]:
        budget, found = YieldBudget(), []
        for each in offsets:
            place = self._raft_group.reader.place(each.topic, each.partition, each.topic_id)
            each.topic_id = place.topic.topic_id
            found.append(each)
            await budget.spend(_OFFSET_US)
        return found

    def _named(self, name: str) -> Group:
        group = self._machine.groups.named(name)
        if group is None:
            raise Refusal(Reason.UNKNOWN_GROUP, f"group {name[:249]} does not exist")
        return group

    async def _appended_ms(self, topic: Topic, described: service_pb2.GroupPartition) -> int:
        """Return the append time of a group's next unread record; 0 if there is none or it is corrupt."""
        offset = max(described.offset, described.start)
        if offset >= described.end or self._machine.topics.with_id(topic.topic_id) is None:
            return 0
        try:
            return await self._raft_group.lookups.time_at((topic.topic_id, described.partition), offset)
        except (Corrupt, NotReplicated):
            return 0

    def _name_of(self, topic_id: int) -> str:
        topic = self._machine.topics.with_id(topic_id)
        return topic.name if topic is not None else ""

    def _events(self, group: Group) -> Iterator[service_pb2.GroupHappening]:
        labels = {member.member_id: member.label for member in group.members.values()}
        labels |= {event.member_id: event.reason for event in group.events if event.kind == "joined"}
        for event in map(partial(_as_shown, group), group.events):
            member = labels.get(event.member_id, str(event.member_id or ""))
            yield pb.GroupHappening(
                time_ms=event.time_ms,
                kind=event.kind,
                member=member,
                topic=self._name_of(event.topic_id),
                partition=event.partition,
                partitions=event.partitions,
                reason="" if event.kind == "joined" else event.reason.removeprefix(f"{member}: "),
            )

    def _copied_topics(
        self, group: Group, names: Collection[str]
    ) -> Sequence[tuple[Topic, Ownership, Sequence[tuple[int, int]]]]:
        """Copy a group's offsets and each partition's start and end, for the named topics (default: all)."""
        topics = filter(None, map(self._machine.topics.with_id, group.topics))
        return [
            (
                topic,
                group.topics[topic.topic_id].copy(),
                [(p.start_offset, p.next_offset) for p in topic.partitions],
            )
            for topic in sorted(topics, key=lambda topic: topic.name)
            if not names or topic.name in names
        ]

    async def _change(
        self,
        method: Method,
        raw: bytes,
        call: Call,
        operation: Callable[[float], Awaitable[entry_pb2.Operation]],
    ) -> bytes:
        async def apply(left_s: float) -> bytes:
            made = await operation(left_s)
            committed, _ = await call.writes.propose(self._raft_group, made, left_s, owner=call.owner)
            return pb.GroupChange(token=token_at(self._machine, committed.index)).SerializeToString()

        return await self._router.submit(method, raw, call, apply)


def _as_shown(group: Group, event: Event) -> Event:
    """Claim no loss that only a consumer can know of: it commits records some time after it has read them."""
    if event.kind != "skipped" or group.kind == entry_pb2.GROUP_QUEUE:
        return event
    reason = f"{lost_count(event)} uncommitted records were deleted; a member may have read them before"
    return event._replace(kind="trimmed", reason=reason)


def _marking(
    group: Group, offsets: Iterable[service_pb2.GroupOffset], mark: str
) -> list[entry_pb2.Operation]:
    """Build offset commits that store `mark` as their metadata, to tell consumers of an offset reset.

    Each commit is made on behalf of the partition's owner. Metadata that an application set is not replaced.
    """
    if group.kind != entry_pb2.GROUP_ORDERED:
        return []
    by_member: dict[int, list[service_pb2.GroupOffset]] = {}
    for each in offsets:
        ownership = group.topics.get(each.topic_id)
        found = SOUGHT if ownership is None else ownership.metadata.get(each.partition, SOUGHT)
        if found != mark and found.startswith(SOUGHT):
            marked = pb.GroupOffset(
                topic_id=each.topic_id, partition=each.partition, offset=each.offset, metadata=mark
            )
            member_id = 0
            if ownership is not None and (member_id := ownership.owners[each.partition]):
                marked.granted_at = ownership.granted_at[each.partition]
            by_member.setdefault(member_id, []).append(marked)
    commits = (
        entry_pb2.CommitOffsets(group_id=group.group_id, member_id=member_id, topics=offsets_of(marked))
        for member_id, marked in by_member.items()
    )
    return [entry_pb2.Operation(commit_offsets=commit) for commit in commits]


def _describe_offset(described: service_pb2.GroupPartition, ownership: Ownership, max_attempts: int) -> None:
    partition = described.partition
    if (offset := ownership.offset(partition)) is not None:
        described.offset = offset
    described.commit_ms = ownership.commit_ms[partition]
    described.member_id = ownership.owners[partition]
    described.granted_at = ownership.granted_at[partition]
    described.metadata = ownership.metadata.get(partition, "")
    if partition in ownership.stopped_at:
        described.stopped_at = ownership.stopped_at[partition]
    if ownership.pending[partition] != NO_ONE:
        described.next_member_id = ownership.pending[partition]
    waiting = ownership.waiting(partition)
    described.timers, described.reopened = waiting.delayed, waiting.ready
    if settled := ownership.settled.get(partition):
        described.reopened += len(settled.reopened)
        described.done, described.failed = settled.done_count + len(settled.reopened), len(settled.failed)
        described.stuck = sum(failure.attempts >= max_attempts for failure in settled.failed.values())


def _hide_job_errors(group: service_pb2.DescribeGroupResponse, caller: Caller) -> None:
    """Remove the errors of failed jobs, which can quote records, unless the caller may inspect the queue."""
    if group.kind != entry_pb2.GROUP_QUEUE:
        return
    caller = caller.calling(Method.INSPECT_QUEUE)
    for event in group.events:
        if event.kind in JOB_EVENTS.values() and not (
            caller.sees_group(group.name) and sees_topic(caller, event.topic)
        ):
            event.reason = event.reason.partition(":")[0]


def _hide_topics(group: service_pb2.DescribeGroupResponse, caller: Caller) -> None:
    """Remove from a group's description the topics that the caller is not allowed to see."""
    caller = caller.calling(Method.LIST_TOPICS)
    tables: tuple[Any, ...] = (group.partitions, group.given_up, group.events)
    sees = cache(partial(sees_topic, caller))
    for rows in tables:
        for position in reversed(range(len(rows))):
            if (topic := rows[position].topic) and not sees(topic):
                del rows[position]
    for member in group.members:
        for names in (member.topics, member.globs):
            names[:] = [name for name in names if sees_topic(caller, name)]
    if not sees_topic(caller, group.dead_letters):
        group.dead_letters = ""
