"""Trims, topic changes and periodic work take short steps, however many groups and partitions there are."""

import asyncio
from itertools import product

import grpc.aio
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.cleaner import cleaner, trim_steps
from quorumlog.node.cleaner.plan import Drop, Plan
from quorumlog.node.cleaner.survey import Survey
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.proto import entry_pb2 as pb
from quorumlog.proto.service_pb2 import StatusRequest
from quorumlog.proto.service_pb2_grpc import ClusterStub
from tests.support.waiting import until
from tests.support.work import counting

pytestmark = pytest.mark.slow


class Site:
    """A node whose topics each have one record in every partition."""

    def __init__(self, node, client):
        self.node, self.client, self.machine = node, client, node.raft_group.machine
        self.services = node.node._parts.services

    async def apply(self, **operation):
        return await propose_one(self.node.raft_group, pb.Operation(**operation), 60)

    async def topic(self, name, partitions, groups=0, kind=pb.GROUP_ORDERED):
        await self.client.create_topic(name, partitions, retention="1d")
        async with self.client.producer() as producer:
            await asyncio.gather(*(producer.send(name, b"x", partition=each) for each in range(partitions)))
        topic = self.machine.topics.named(name)
        await asyncio.gather(*(self.group(f"{name}-{each}", topic, kind) for each in range(groups)))
        return topic

    async def group(self, name, topic, kind):
        _, created = await self.apply(create_group=pb.CreateGroup(name=name, kind=kind))
        count = len(topic.partitions)
        offsets = pb.TopicOffsets(topic_id=topic.topic_id, partitions=range(count), offsets=[0] * count)
        await self.apply(seek_group=pb.SeekGroup(group_id=created.group_id, topics=[offsets]))

    async def cleaner(self):
        """Return the cleaner's term, stopped, and the facts of a survey."""
        await until(lambda: self.services.cleaner._term)
        term = self.services.cleaner._term
        self.services.leader_tasks.stop()
        return term, await term._collect()


@pytest.fixture
async def site(start_node):
    node = await start_node(log__segment_entries="50")
    async with AsyncClient(node.address) as client:
        yield Site(node, client)


def starts(topics):
    return [topic.partitions[0].start_offset for topic in topics]


def followed(dispatcher):
    """Return how many partitions a dispatcher has last seen. It remembers 16 bytes for each."""
    return sum(map(len, dispatcher._seen.values())) // 16


async def test_concurrent_trims_and_deletions_get_an_entry_each(site):
    topics = [await site.topic(f"t{each}", 1) for each in range(6)]
    trims = [site.apply(move_starts=pb.MoveStarts(topics=[{"topic_id": x.topic_id}])) for x in topics]
    deletions = [site.apply(delete_topic=pb.DeleteTopic(topic_id=x.topic_id)) for x in topics]
    assert len({committed.index for committed, _ in await asyncio.gather(*trims, *deletions)}) == 12


async def test_retention_trims_topics_with_many_groups_one_by_one(site, monkeypatch):
    topics = [await site.topic(f"t{each}", 100, groups=40) for each in range(3)]
    light = [await site.topic(f"light{each}", 100) for each in range(3)]
    trims = {topic.topic_id: [1] * 100 for topic in topics + light}
    steps = trim_steps.trim_steps(site.machine.groups, trims)
    assert [len(step.topics) for step in steps] == [1, 1, 1, 3]
    monkeypatch.setattr(trim_steps, "STEPS_MAX", 2)
    assert len(trim_steps.trim_steps(site.machine.groups, trims)) == 2


@pytest.mark.parametrize(
    ("by", "change"),
    [*product(["topic limit", "log limit"], [None, "retention", "backup"]), ("log limit", "archive")],
)
async def test_the_steps_of_a_trim_end_when_their_reason_may_be_gone(site, monkeypatch, by, change):
    topics = [await site.topic(f"t{each}", 100, groups=40) for each in range(3)]
    term, facts = await site.cleaner()
    run_each = cleaner.run_each

    async def then_change(raft_group, operations):
        refusals = await run_each(raft_group, operations)
        if change == "retention":
            await site.client.alter_topic("t1", retention="7d")
        elif change == "backup":
            monkeypatch.setattr(type(raft_group.backup_leases), "is_held", True)
        elif change == "archive":
            facts.archived_at -= 1
        return refusals

    monkeypatch.setattr(cleaner, "run_each", then_change)
    trims, base = {topic.topic_id: [1] * 100 for topic in topics}, site.machine.active_base
    await term._carry_out(Plan(trims) if by == "topic limit" else Plan(drop=Drop(base, trims)), facts)
    assert starts(topics) == ([1, 0, 0] if change else [1, 1, 1])
    assert site.machine.log_start == (base if by == "log limit" and not change else 0)


async def test_the_queues_of_a_grown_topic_follow_over_several_turns(site):
    await site.topic("jobs", 1, groups=40, kind=pb.GROUP_QUEUE)
    manager = site.services.queues._manager
    with counting("queue/dispatcher.py") as work:
        await site.client.add_partitions("jobs", 400)
        await until(lambda: all(followed(each) == 400 for each in manager._dispatchers.values()))
    assert len(manager._dispatchers) == 40
    assert work.longest_step < work.total / 8


async def test_a_queue_that_waits_for_its_turn_is_current_when_it_is_used(site):
    topic = await site.topic("jobs", 1, groups=40, kind=pb.GROUP_QUEUE)
    manager, seen = site.services.queues._manager, []

    def use_all():
        if len(topic.partitions) == 400 and not seen:
            seen.append(len(manager._stale))
            seen.extend(followed(manager.dispatcher(each.group_id)[0]) for each in site.machine.groups)

    site.node.raft_group.consensus.on_applied.append(use_all)
    await site.client.add_partitions("jobs", 400)
    await until(lambda: seen)
    assert seen[0] > 30
    assert seen[1:] == [400] * 40


async def test_the_leader_counts_the_jobs_of_all_queues_over_several_turns(site):
    await site.topic("jobs", 400, groups=100, kind=pb.GROUP_QUEUE)
    async with grpc.aio.insecure_channel(site.node.address) as channel:
        with counting("queue/inspection.py") as work:
            status = await ClusterStub(channel).Status(StatusRequest(local=True, with_figures=True))
    assert [each.ready for each in status.figures.queues] == [400] * 100
    assert work.longest_step < work.total / 2  # on a busy machine, the slices grow


async def test_the_survey_rests_between_lookups(site):
    await site.topic("orders", 300)
    survey = Survey(site.node.raft_group, 64 << 20)
    await site.cleaner()
    with counting("node/reading/lookups.py") as work:
        facts = await survey.collect(RetentionLimits())
    assert [len(each.young_from) for each in facts.topics.values()] == [300]
    assert work.longest_step < work.total / 6  # on a busy machine, the slices grow
    assert survey.pace.rested_s > 0
