"""AsyncTopicAdmin: topics, their limits and their offsets."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from quorumlog.client.admin.describe import PartitionMeasure, Topic, topic_description
from quorumlog.client.admin.topic_limits import Cleanup, TopicLimits
from quorumlog.client.base import arguments, errors
from quorumlog.client.base.duration import Duration
from quorumlog.client.base.surface import Surface
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.offsets import freshness, offsets_of
from quorumlog.client.consumer.options import Consistency
from quorumlog.client.consumer.starts import (
    EARLIEST,
    LATEST,
    Moment,
    Start,
    parse_moment,
    parse_start,
)
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline


class AsyncTopicAdmin(Surface):
    """The methods of AsyncClient for topics."""

    _connection: Connection

    async def create_topic(
        self,
        name: str,
        partitions: int = 1,
        *,
        cleanup: Cleanup | None = None,
        retention: Duration | None = None,
        retention_ms: int | None = None,
        retention_bytes: int | str | None = None,
        retention_records: int | None = None,
        min_compaction_lag: Duration | None = None,
        max_compaction_lag: Duration | None = None,
        delete_retention: Duration | None = None,
        max_record_bytes: int | str | None = None,
        key_guards: bool | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Create a topic. Raises TopicExists, InvalidName.

        Without limits, records are kept for ever. `retention`: so long at least, a timedelta or "7d"; or
        `retention_ms`. `retention_bytes`, `retention_records`: so much of the newest in each partition, as it
        is stored. `max_record_bytes`: the most that a record may have in key, value and headers; it cannot
        raise the nodes' `limits.record_bytes`. A size is a number of bytes, or text such as "10GB".
        `config`: options by name, dotted or not, also Kafka's if they mean the same.

        `cleanup="compact"`: of each key the newest record stays, within the limits. Records younger than
        `min_compaction_lag` all stay; those older than `max_compaction_lag` (7 days) are compacted, however
        few they are. A record without a value deletes its key, and stays for `delete_retention` (a day)
        once it is all that is left of it.

        `key_guards`: writes of other keys do not hold up the conditional writes of tables, nor fail a
        transaction's expect_unchanged(). The leader then decodes each batch of the topic.
        """
        limits = TopicLimits(
            cleanup=cleanup,
            retention=retention,
            retention_ms=retention_ms,
            retention_bytes=retention_bytes,
            retention_records=retention_records,
            min_compaction_lag=min_compaction_lag,
            max_compaction_lag=max_compaction_lag,
            delete_retention=delete_retention,
            max_record_bytes=max_record_bytes,
            key_guards=key_guards,
        )
        return await self._create_topic(name, partitions, limits.with_config(config), None)

    async def _create_topic(
        self, name: str, partitions: int, limits: TopicLimits, deadline: Deadline | None
    ) -> Topic:
        request = arguments.request(
            service_pb2.CreateTopicRequest, name=name, partitions=partitions, settings=limits.to_message()
        )
        if request.settings.ListFields():
            await self._connection.refuse_first_release("topic settings", deadline)
        return await self._change_topic(name, request, deadline)

    async def _change_topic(self, name: str, request: Message, deadline: Deadline | None = None) -> Topic:
        answer = await self._connection.write(request, deadline)
        self._connection.topics.forget(name)
        return topic_description(answer.topic)

    async def alter_topic(
        self,
        name: str,
        *,
        cleanup: Cleanup | None = None,
        retention: Duration | None = None,
        retention_ms: int | None = None,
        retention_bytes: int | str | None = None,
        retention_records: int | None = None,
        min_compaction_lag: Duration | None = None,
        max_compaction_lag: Duration | None = None,
        delete_retention: Duration | None = None,
        max_record_bytes: int | str | None = None,
        key_guards: bool | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Change the limits that are given; 0 or "0s": no limit any more. Others: see create_topic().

        What is beyond a new limit can no longer be read within seconds. Raises UnknownTopic.
        """
        limits = TopicLimits(
            cleanup=cleanup,
            retention=retention,
            retention_ms=retention_ms,
            retention_bytes=retention_bytes,
            retention_records=retention_records,
            min_compaction_lag=min_compaction_lag,
            max_compaction_lag=max_compaction_lag,
            delete_retention=delete_retention,
            max_record_bytes=max_record_bytes,
            key_guards=key_guards,
        )
        settings = limits.with_config(config).to_message()
        request = arguments.request(service_pb2.ConfigureTopicRequest, name=name, settings=settings)
        return await self._change_topic(name, request)

    async def undo_compaction(self, name: str) -> Topic:
        """Have all records back that the compactions of the last hour have taken out of a topic.

        It is not compacted any more then: alter_topic(name, cleanup="compact") begins again.
        """
        request = arguments.request(service_pb2.ConfigureTopicRequest, name=name, undo_compaction=True)
        return await self._change_topic(name, request)

    async def add_partitions(self, name: str, partitions: int, *, force: bool = False) -> Topic:
        """Have a topic consist of so many partitions from now on. Raises UnknownTopic.

        Records with a key may go to another partition than before. Consumer groups read new partitions from
        their first record. `force`: also of a compacted topic, where the older values of such keys stay,
        or of one with key guards.
        """
        request = arguments.request(
            service_pb2.AddPartitionsRequest, name=name, partitions=partitions, force=force
        )
        return await self._change_topic(name, request)

    async def trim_topic(self, name: str, before: Start, *, partition: int | None = None) -> Topic:
        """Delete the records before some place, in one partition or in each. Raises UnknownTopic.

        `before`: anything that a consumer's `start` may be. No one can read them any more, at once.
        """
        where = parse_start(before, name="before")
        found = await offsets_of(self._connection, name, "session", where)
        if partition is not None:
            number = arguments.partition_number(partition)
            if number not in found:
                raise errors.UnknownPartition(f"{name} has partitions 0 to {len(found) - 1}, got {number}")
            found = {number: found[number]}
        elif where.offset is not None:  # the same for each, however long they are
            ends = await self.end_offsets(name)
            found = {number: min(offset, ends[number]) for number, offset in found.items()}
        starts = [
            service_pb2.PartitionOffset(partition=number, offset=offset) for number, offset in found.items()
        ]
        return await self._change_topic(name, service_pb2.TrimTopicRequest(name=name, starts=starts))

    async def redact(self, name: str, partition: int, offset: int) -> Topic:
        """Hide a record for good, such as a person's data. Raises UnknownTopic, InvalidRequest.

        No node that has heard of it serves the record any more, and its bytes leave the disks soon after. In
        a compacted topic the older records of its key go, too, and `undo_compaction` cannot return to an
        earlier state any more. Backups and other topics may still have the record.
        """
        number = arguments.partition_number(partition)
        where = arguments.whole_number("offset", offset, 0, arguments.OFFSET_MAX)
        record = service_pb2.PartitionOffset(partition=number, offset=where)
        return await self._change_topic(name, service_pb2.RedactRequest(name=name, records=[record]))

    async def ensure_topic(
        self,
        name: str,
        partitions: int = 1,
        *,
        cleanup: Cleanup | None = None,
        retention: Duration | None = None,
        retention_ms: int | None = None,
        retention_bytes: int | str | None = None,
        retention_records: int | None = None,
        min_compaction_lag: Duration | None = None,
        max_compaction_lag: Duration | None = None,
        delete_retention: Duration | None = None,
        max_record_bytes: int | str | None = None,
        key_guards: bool | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Return the topic, created if there is none; one that is there stays as it is.

        Limits: see create_topic().
        """
        deadline = self._connection.deadline()
        limits = TopicLimits(
            cleanup=cleanup,
            retention=retention,
            retention_ms=retention_ms,
            retention_bytes=retention_bytes,
            retention_records=retention_records,
            min_compaction_lag=min_compaction_lag,
            max_compaction_lag=max_compaction_lag,
            delete_retention=delete_retention,
            max_record_bytes=max_record_bytes,
            key_guards=key_guards,
        )
        try:
            return await self._create_topic(name, partitions, limits.with_config(config), deadline)
        except errors.TopicExists:
            return await self._describe_topic(name, "session", deadline)

    async def delete_topic(self, name: str) -> None:
        """Delete a topic and its records. Raises UnknownTopic."""
        request = arguments.request(service_pb2.DeleteTopicRequest, name=name)
        await self._connection.write(request)
        self._connection.topics.forget(name)

    async def describe_topic(self, name: str, *, consistency: Consistency = "session") -> Topic:
        """Return a topic's partitions and offsets. Raises UnknownTopic."""
        return await self._describe_topic(name, consistency, self._connection.deadline())

    async def _describe_topic(self, name: str, consistency: Consistency, deadline: Deadline) -> Topic:
        request = arguments.request(
            service_pb2.DescribeTopicRequest, name=name, **freshness(self._connection, consistency)
        )
        answer = await self._connection.call(request, deadline=deadline)
        return topic_description(answer.topic)

    async def list_topics(self, *, consistency: Consistency = "session") -> list[Topic]:
        """Return all topics, ascending by name."""
        request = service_pb2.ListTopicsRequest(**freshness(self._connection, consistency))
        answer = await self._connection.call(request)
        return [topic_description(topic) for topic in answer.topics]

    async def measure_topic(self, name: str) -> tuple[PartitionMeasure, ...]:
        """Return how much of a topic the asked node stores, and from when to when. Raises UnknownTopic."""
        request = arguments.request(
            service_pb2.MeasureTopicRequest, name=name, after=[self._connection.session]
        )
        answer = await self._connection.call(request)
        return tuple(
            PartitionMeasure(
                each.partition,
                each.bytes,
                each.first_append_time_ms,
                each.last_append_time_ms,
                each.dead_bytes,
            )
            for each in answer.partitions
        )

    # Offsets. `consistency` as for a consumer.

    async def beginning_offsets(self, topic: str, *, consistency: Consistency = "session") -> dict[int, int]:
        """Return each partition's first readable offset."""
        return await offsets_of(self._connection, topic, consistency, EARLIEST)

    async def end_offsets(self, topic: str, *, consistency: Consistency = "session") -> dict[int, int]:
        """Return each partition's offset after the last readable record."""
        return await offsets_of(self._connection, topic, consistency, LATEST)

    async def offsets_for_time(
        self, topic: str, moment: Moment, *, consistency: Consistency = "session"
    ) -> dict[int, int]:
        """Return each partition's first offset appended at or after `moment`, or its end.

        `moment`: a datetime, milliseconds since 1970, or how long ago: a timedelta or "-1h30m".
        """
        return await offsets_of(self._connection, topic, consistency, parse_moment(moment))
