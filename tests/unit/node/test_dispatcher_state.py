"""A dispatcher keeps objects only for partitions in use, and dispatches as if it had kept them all."""

import random
from collections import Counter
from unittest.mock import patch

import pytest

from quorumlog.node.service.group.queue.dispatcher import Dispatcher
from quorumlog.node.service.group.queue.queue_partition import QueuePartition, Range
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2 as pb
from tests.support.commands import append, create, machine_on_log
from tests.support.machine.groups import one

PARTITIONS = 3


class Queue:
    """A queue of topic 1 with two dispatchers, of which `keeping` never discards a partition's state."""

    def __init__(self, node):
        self.node, self.now_s, self.members, self.held = node, 0.0, [], []
        node.one(create("jobs", PARTITIONS))
        node.one(one(create_group=pb.CreateGroup(name="mail", kind=pb.GROUP_QUEUE)))
        (self.group,) = node.machine.groups
        self.id, self.topic = self.group.group_id, node.machine.topics.with_id(1)
        node.machine.groups.settles = []
        self.lead()
        for number in range(PARTITIONS):
            self.seek(number, 0)

    def lead(self):
        topics = self.node.machine.topics
        self.both = [Dispatcher(self.group, topics, Subscribers(topics), self.now_s) for _ in range(2)]
        self.tested, self.keeping = self.both
        for member in self.members:
            jobs = [job for job in self.held if job.member_id == member]
            self.alike(lambda each, member=member, jobs=jobs: each.held(member, jobs, self.now_s))

    def alike(self, call):
        """Return the jobs or ranges of a call, which both dispatchers must agree on."""
        found = list(call(self.tested) or ())
        with patch.object(QueuePartition, "is_blank", False):
            assert list(call(self.keeping) or ()) == found
        return found

    def do(self, **operation):
        result, groups = self.node.one(one(**operation)), self.node.machine.groups
        if groups.take_changed().get(self.id):
            self.alike(lambda each: each.changed(self.now_s))
        while groups.settles:
            self.alike(lambda each: each.settled(groups.settles[0], self.now_s))
            del groups.settles[0]
        return result

    def append(self, number, count):
        self.node.one(append(1, [b"x"] * count, partition=number))
        self.alike(lambda each: each.appended((1, number)))

    def seek(self, number, offset):
        offsets = pb.TopicOffsets(topic_id=1, partitions=[number], offsets=[offset])
        self.do(seek_group=pb.SeekGroup(group_id=self.id, topics=[offsets]))

    def join(self, uuid):
        join = pb.JoinGroup(group_id=self.id, uuid=uuid, topics=["jobs"], lease_ms=30_000)
        self.members.append(self.do(join_group=join)[0].member_id)

    def settle(self, number, granted_at, **fields):
        where = {"group_id": self.id, "topic_id": 1, "partition": number, "granted_at": granted_at}
        self.do(settle=pb.Settle(**where, **fields))

    def finish(self, job, *, fails=False):
        first, count, attempt = job.records.first, job.records.count, job.records.attempt
        failed = [pb.FailedRecord(offset=first + n, attempts=attempt, delay_ms=500) for n in range(count)]
        outcome = {"failed": failed} if fails else {"first": first, "runs": [count]}
        self.settle(job.place[1], job.granted_at, **outcome)

    def check_counts(self):
        """The number of ready jobs is that of the jobs that are listed as ready, and not as delayed."""
        for number, partition in enumerate(self.topic.partitions):
            state, end = self.tested.partition((1, number), self.now_s), partition.next_offset
            count = state.count_ready(end, self.now_s)
            assert count == len(set(state.first_ready(end, end + 1)) - state.waiting.keys())

    def dispatch(self, wanted=4):
        for member in self.members:
            self.alike(lambda each, member=member: each.want(member, wanted))
        self.held += self.alike(lambda each: each.dispatch(self.now_s))


@pytest.fixture
def queue(tmp_path):
    with machine_on_log(tmp_path) as node:
        yield Queue(node)


def test_only_partitions_with_delivered_jobs_have_state(queue):
    for number in range(PARTITIONS):
        queue.append(number, 4)
    queue.lead()
    assert not queue.tested.partitions
    queue.dispatch()
    assert not queue.tested.partitions, "a backlog without workers is only counted"
    queue.join(b"a" * 16)
    for number in range(PARTITIONS):
        queue.dispatch()
        assert list(queue.tested.partitions) == [(1, number)]
        queue.finish(queue.held.pop())
    queue.dispatch()
    assert not queue.tested.partitions
    assert queue.tested.is_idle


@pytest.mark.parametrize("way", ["returned", "crashed"])
def test_a_new_leader_redelivers_a_job_that_only_a_worker_reported(queue, way):
    queue.append(0, 1)
    queue.join(b"a" * 16)
    queue.dispatch()
    queue.lead()
    job = queue.held.pop()
    if way == "returned":
        queue.alike(lambda each: each.give_back(job))
    else:
        queue.do(leave_group=pb.LeaveGroup(group_id=queue.id, member_ids=[queue.members.pop()]))
        queue.alike(lambda each: each.overdue(queue.now_s))
        queue.join(b"b" * 16)
    queue.dispatch(0)
    queue.dispatch()
    assert [each.records for each in queue.held] == [Range(0, 1, 1, is_suspect=way == "crashed")]


def disturb(queue, rng, number):
    """Do one of the rare things that change a partition's jobs, and return its name."""
    end, place = queue.topic.partitions[number].next_offset, (1, number)
    action = rng.choice(["seek", "trim", "expire", "failover", "crash"])
    if action == "seek":
        queue.seek(number, rng.randint(max(0, end - 5), end))
    elif action == "trim":
        starts = [0] * number + [rng.randint(max(0, end - 5), end)]
        queue.do(move_starts=pb.MoveStarts(topics=[pb.TopicStart(topic_id=1, start_offsets=starts)]))
    elif action == "expire":
        queue.append(number, 2)
        end += 2
        runs = queue.alike(lambda each: each.withdraw(place, end, 0, queue.now_s))
        queue.dispatch(0)
        queue.append(number, 1)
        queue.dispatch(20)  # before the expiry is committed
        for first, behind in runs:
            granted_at = queue.tested.granted_at(place)
            queue.settle(number, granted_at, first=first, runs=[behind - first], given_up=pb.EXPIRED)
    elif action == "failover":
        queue.lead()
    else:
        member = queue.members.pop(0)
        queue.held = [job for job in queue.held if job.member_id != member]
        queue.do(leave_group=pb.LeaveGroup(group_id=queue.id, member_ids=[member]))
        queue.join(rng.randbytes(16))
    return action


@pytest.mark.parametrize("seed", range(4))
def test_discarding_state_changes_no_delivery(queue, seed):
    rng, seen = random.Random(seed), Counter()
    queue.join(b"a" * 16)
    queue.join(b"b" * 16)
    for _ in range(600):
        queue.now_s += rng.choice([0, 0.1, 1])
        draw, number = rng.random(), rng.randrange(PARTITIONS)
        if draw < 0.15:
            queue.append(number, rng.randint(1, 4))
        elif draw < 0.25:
            seen[disturb(queue, rng, number)] += 1
        elif queue.held:
            job = queue.held.pop(rng.randrange(len(queue.held)))
            if draw < 0.35:
                queue.alike(lambda each, job=job: each.give_back(job))
            else:
                queue.finish(job, fails=draw < 0.45)
        for job in queue.alike(lambda each: each.overdue(queue.now_s)):
            queue.finish(job, fails=True)
        before = set(queue.tested.partitions)
        queue.dispatch(rng.choice([0, 4]))
        queue.check_counts()
        seen["discarded"] += len(before - queue.tested.partitions.keys())
    assert len(seen) == 6
    assert seen["discarded"] > 20
