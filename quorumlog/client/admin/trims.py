"""TrimPlan: the exact offsets that a trim deletes. Every trim is planned first, and then applied."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from quorumlog.client.admin.describe import Topic, topic_description
from quorumlog.client.admin.slips import check_offset
from quorumlog.client.base import arguments, errors
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.topic_ids import current_topic, replaced
from quorumlog.client.consumer.offsets import freshness, look_up
from quorumlog.client.consumer.starts import LATEST, StartAt
from quorumlog.proto import service_pb2


@dataclass(frozen=True, slots=True)
class TrimPlan:
    """What a trim would delete. Pass it to trim_topic() as `before` to delete exactly that."""

    topic: Topic  #: The topic as it was when the plan was made.
    offsets: Mapping[int, range]  #: The offsets to delete, by partition.
    is_to_the_end: bool = False  #: Whether it was made for "latest".
    waiting_jobs: int = 0  #: The delayed jobs and retries that `waiting_jobs="drop"` would end.

    @property
    def records(self) -> int:
        """The number of offsets to delete. Like `Topic.records`, it includes offsets without a record."""
        return sum(map(len, self.offsets.values()))


async def plan_trim(connection: Connection, name: str, where: StartAt, partition: int | None) -> TrimPlan:
    """Resolve a position in one partition or in all. Raises InvalidRequest, such as TopicReplaced."""
    topic = topic_description(await current_topic(connection, name))
    chosen = topic.partitions
    if partition is not None:
        number = arguments.partition_number(partition)
        if number >= len(chosen):
            raise errors.UnknownPartition(f"{topic.name} has partitions 0 to {len(chosen) - 1}, got {number}")
        chosen = (chosen[number],)
    if where.offset is None:
        fields = {**freshness(connection, "session"), "topic_id": topic.topic_id}
        stops, _ = await look_up(connection, topic.name, [(each.partition, where) for each in chosen], fields)
    else:
        ends = {TopicPartition(topic.name, each.partition): each.high_watermark for each in chosen}
        check_offset(where.offset, ends, "before", "choose its partition with partition=N, or --partition N")
        stops = [where.offset] * len(chosen)
    pairs = zip(chosen, stops, strict=True)
    return TrimPlan(
        topic,
        {each.partition: range(min(each.start_offset, stop), stop) for each, stop in pairs},
        where == LATEST,
    )


async def with_waiting_jobs(connection: Connection, plan: TrimPlan) -> TrimPlan:
    """Count the waiting jobs before a plan's offsets, including those that an earlier trim has spared."""
    request = service_pb2.DescribeTopicRequest(
        name=plan.topic.name,
        consistency=service_pb2.CONSISTENCY_LINEARIZABLE,
        after=[connection.session],
        waiting_before=_starts(plan),
    )
    answer: service_pb2.TopicResponse = await connection.call(request)
    return replace(plan, waiting_jobs=answer.waiting_jobs)


async def check_plan(connection: Connection, plan: TrimPlan, name: str, partition: int | None) -> None:
    """Raise InvalidRequest, such as TopicReplaced, unless an earlier plan is for the topic as it is now."""
    if plan.topic.name != name:
        raise errors.InvalidRequest(f"before: expected a plan for {name}, got one for {plan.topic.name}")
    if partition is not None:
        raise errors.InvalidRequest("partition: a plan has its own partitions; pass this to the dry run")
    # The leader checks the id too, but another cluster may have given out the same one.
    if (await current_topic(connection, name, plan.topic.topic_id)).created_ms != plan.topic.created_ms:
        raise replaced(name)


def trim_request(plan: TrimPlan, choice: service_pb2.WaitingChoice) -> service_pb2.TrimTopicRequest:
    """Return the request that applies a plan."""
    return service_pb2.TrimTopicRequest(
        name=plan.topic.name, starts=_starts(plan), topic_id=plan.topic.topic_id, waiting_jobs=choice
    )


def _starts(plan: TrimPlan) -> list[service_pb2.PartitionOffset]:
    return [
        service_pb2.PartitionOffset(partition=number, offset=offsets.stop)
        for number, offsets in plan.offsets.items()
    ]
