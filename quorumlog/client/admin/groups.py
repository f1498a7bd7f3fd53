"""AsyncGroupAdmin: administration of consumer groups and queues."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Literal

from quorumlog.client.admin.describe_groups import (
    Assignor,
    Group,
    GroupSummary,
    change_queue,
    changed_settings,
    group_of,
    kind_of,
    lanes_of,
    wire_offsets,
)
from quorumlog.client.admin.slips import WaitingJobs, check_offset, parse_position, waiting_choice
from quorumlog.client.base import arguments, errors
from quorumlog.client.base.surface import Surface
from quorumlog.client.base.topic_partition import Offsets, TopicPartition, parse_partition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.offsets import freshness, offsets_of
from quorumlog.client.consumer.options import Consistency
from quorumlog.client.consumer.starts import LATEST, Start, StartAt
from quorumlog.client.queue.view import QueuedRecord, QueuePart, QueueView
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.protocol import FOR_EVER_MS


class AsyncGroupAdmin(Surface):
    """The methods of AsyncClient for consumer groups and queues."""

    _connection: Connection

    async def list_groups(self, *, consistency: Consistency = "session") -> list[GroupSummary]:
        """Return all consumer groups and queues, sorted by name."""
        answer = await self._connection.call(
            service_pb2.ListGroupsRequest(**freshness(self._connection, consistency))
        )
        return [_summary(each) for each in answer.groups]

    async def describe_group(self, name: str, *, consistency: Consistency = "session") -> Group:
        """Return a group's members, offsets, lag and recent events. Raises UnknownGroup."""
        request = arguments.request(
            service_pb2.DescribeGroupRequest,
            group=name,
            with_jobs=True,
            **freshness(self._connection, consistency),
        )
        return group_of(await self._connection.call(request))

    async def seek_group(
        self,
        name: str,
        to: Start | Offsets,
        *,
        topics: Iterable[str] | None = None,
        waiting_jobs: WaitingJobs | None = None,
    ) -> dict[TopicPartition, int]:
        """Reset a group's offsets, even while it is active, and return them. Raises UnknownGroup.

        `to` is a mapping from (topic, partition) to an offset, or any form of a consumer's `start`. The
        latter applies to all partitions of `topics`, by default those of the group. Records that the
        consumers have already received can no longer be committed.

        A position that is probably a mistake raises InvalidRequest: a negative age, a time in the future or
        without a zone, an offset beyond the end, and one offset for several partitions. "latest" skips all
        records.

        `waiting_jobs`: "keep" or "drop" the jobs of a queue that lie before the new offsets, and wait until
        they are due or for a retry. A backward seek keeps them. A forward seek that meets any, and has no
        choice, raises InvalidRequest with their number and changes nothing.
        """
        skips_all = not isinstance(to, Mapping) and parse_position(to, "to") == LATEST
        choice = waiting_choice(waiting_jobs, skips_all=skips_all)
        offsets = to if isinstance(to, Mapping) else await self.group_offsets_at(name, to, topics=topics)
        request = arguments.request(service_pb2.SeekGroupRequest, group=name, offsets=wire_offsets(offsets))
        request.waiting_jobs = choice
        await self._connection.delays.check_choice(choice)
        if skips_all and topics is None and waiting_jobs != "keep":
            for lane in lanes_of(await self._current(name)):  # their jobs are skipped too
                request.offsets.add(topic=lane.topic, partition=lane.partition, offset=lane.end)
        if not request.offsets:
            raise errors.InvalidRequest(
                f"there are no offsets to reset for group {name}",
                hint="a group gets its topics from its first consumer or worker, so start one first",
            )
        await self._connection.write(request)
        return {parse_partition(each): offset for each, offset in offsets.items()}

    async def group_offsets_at(
        self, name: str, to: Start, *, topics: Iterable[str] | None = None
    ) -> dict[TopicPartition, int]:
        """Return the offsets that seek_group() would set, without setting them. Raises UnknownGroup."""
        where = parse_position(to, "to")
        if topics is None:
            group = await self.describe_group(name)
            topics = (partition.topic for partition in group.partitions)
        names = list(dict.fromkeys(topics))
        if where.offset is not None:
            how = "pass {(topic, partition): offset}, or a file with --from-file"
            check_offset(where.offset, await self._offsets_at(names, LATEST), "to", how)
        return await self._offsets_at(names, where)

    async def _offsets_at(self, topics: Iterable[str], where: StartAt) -> dict[TopicPartition, int]:
        return {
            TopicPartition(topic, number): offset
            for topic in topics
            for number, offset in (await offsets_of(self._connection, topic, "session", where)).items()
        }

    async def commit_offsets(self, group: str, offsets: Offsets) -> None:
        """Commit offsets for manually assigned partitions, creating the group if necessary.

        Raises GroupFenced if a member of the group owns one of the partitions.
        """
        request = arguments.request(
            service_pb2.CommitOffsetsRequest, group=group, offsets=wire_offsets(offsets)
        )
        await self._connection.write(request)

    async def configure_group(
        self,
        name: str,
        *,
        start: Start | None = None,
        assignor: Assignor | None = None,
        expires_after_ms: int | Literal["default"] | None = None,
        stall_ms: int | None = None,
        max_attempts: int | None = None,
        dead_letters: str | None = None,
        handler_timeout_ms: int | None = None,
        max_in_flight: int | None = None,
        max_per_second: int | None = None,
        max_age_ms: int | None = None,
        weights: Mapping[str, int] | None = None,
    ) -> None:
        """Change the given settings of a group or queue. Raises UnknownGroup or UnknownTopic.

        `start`: where to begin in a partition without a committed offset: "earliest", "latest" or a time.
        `assignor`: "sticky" moves as few partitions as possible in a rebalance; "range" assigns the same
        partition numbers of several topics to one consumer.
        `expires_after_ms`: delete the group after it has been unused for this long. 0 never deletes it;
        "default" deletes it only if that can neither repeat nor skip records.
        `stall_ms`: reassign the partitions of a consumer whose application has not polled for this long, like
        Kafka's `max.poll.interval.ms`. 0, the default, disables this.

        The other settings apply to queues. 0 selects the default, or no limit.

        `max_attempts`, `dead_letters`: a job that has failed this often moves to this topic; "" means none.
        Without that topic, jobs are retried indefinitely, and `max_attempts` must be 0.
        `handler_timeout_ms`: the time limit for one attempt at a job, 10 minutes by default.
        `max_in_flight`, `max_per_second`: limit the unacknowledged jobs and the delivery rate of all workers.
        `max_age_ms`: jobs older than this are skipped.
        `weights`: by topic, how many of its jobs are delivered for each job of a topic with weight 1.
        """
        described = await self._current(name)
        settings = changed_settings(described.settings, start, assignor, expires_after_ms, stall_ms)
        change_queue(
            settings,
            weights,
            max_attempts=max_attempts,
            handler_timeout_ms=handler_timeout_ms,
            max_in_flight=max_in_flight,
            max_per_second=max_per_second,
            max_age_ms=max_age_ms,
        )
        await self._configure(name, settings, dead_letters)

    async def pause_group(self, name: str, for_ms: int | None = None, reason: str = "") -> None:
        """Stop delivering a queue's jobs, for `for_ms` or until resume_group(). Raises UnknownGroup."""
        for_ever = for_ms is None
        pause_ms = (
            FOR_EVER_MS if for_ever else arguments.whole_number("for_ms", for_ms, 1, arguments.INT64_MAX)
        )
        await self._pause(name, pause_ms, arguments.text("reason", reason))

    async def resume_group(self, name: str) -> None:
        """Resume delivering the jobs of a paused queue. Raises UnknownGroup."""
        await self._pause(name, 0, "")

    async def peek_group(
        self, name: str, which: QueuePart = "ready", *, max_records: int = 10
    ) -> list[QueuedRecord]:
        """Return a queue's "ready", "delayed", "in_flight" or "dead" jobs without consuming them.

        `max_records` is at most 1,000. "dead" omits jobs that were redriven. Raises UnknownGroup, or
        InvalidRequest if the group is not a queue, or its waiting jobs are unknown before its first worker.
        """
        count = arguments.whole_number("max_records", max_records, 1, 1_000)
        return await QueueView(self._connection, arguments.text("name", name)).peek(which, count)

    async def _pause(self, name: str, paused_for_ms: int, reason: str) -> None:
        described = await self._current(name)
        if described.kind != entry_pb2.GROUP_QUEUE:
            raise errors.InvalidRequest(f"group {name} is not a queue; pause its consumers individually")
        settings = described.settings
        if 0 < paused_for_ms == settings.paused_for_ms < FOR_EVER_MS:
            paused_for_ms += 1  # only a changed value restarts the pause
        settings.paused_for_ms, settings.pause_reason = paused_for_ms, reason
        await self._configure(name, settings)

    async def _current(self, name: str) -> Any:
        """Describe a group with a linearizable read, so that an update does not write back old settings."""
        fresh = freshness(self._connection, "linearizable")
        return await self._connection.call(
            arguments.request(service_pb2.DescribeGroupRequest, group=name, **fresh)
        )

    async def _configure(
        self, name: str, settings: entry_pb2.GroupSettings, dead_letters: str | None = None
    ) -> None:
        request = arguments.request(service_pb2.ConfigureGroupRequest, group=name, settings=settings)
        if dead_letters is not None:
            request.dead_letters = arguments.text("dead_letters", dead_letters)
        await self._connection.write(request)

    async def delete_group(self, name: str) -> None:
        """Delete a group and its offsets. Raises UnknownGroup, or GroupNotEmpty if it has members."""
        request = arguments.request(service_pb2.DeleteGroupRequest, group=name)
        await self._connection.write(request)


def _summary(each: service_pb2.GroupSummary) -> GroupSummary:
    kind = kind_of(each.kind)
    return GroupSummary(each.name, each.members, each.partitions, each.lag, kind, not each.lag_unknown)
