"""The same entries give the same state, byte for byte, as in the last release with this feature level."""

import hashlib
import random
from collections import Counter

import pytest

from quorumlog.node.machine.group import groups
from quorumlog.proto import entry_pb2 as pb
from tests.compat.previous.build import released_build
from tests.support import commands
from tests.support.commands import append, create, delete, expiry_before, machine_on_log, open_producer
from tests.support.machine.groups import one

pytestmark = pytest.mark.slow

SEGMENT_ENTRIES = 60
REPLAY = """
import hashlib, pathlib, runpy, sys
from quorumlog.node.machine.group import groups
support, source, target, segment_entries, groups.LEVEL_3_GROUPS = *sys.argv[1:4], *map(int, sys.argv[4:])
machine_on_log = runpy.run_path(support)["machine_on_log"]
with machine_on_log(pathlib.Path(source)) as written:
    with machine_on_log(pathlib.Path(target), segment_entries=segment_entries) as node:
        for index in range(1, written.log.last_index + 1):
            node.take(written.log.read(index))
            print(hashlib.sha256(node.machine.snapshot()).hexdigest())
"""


def some(rng, items):
    items = list(items)
    return sorted(rng.sample(items, rng.choice([1, len(items), rng.randint(1, len(items))])))


def new_group(rng, machine):
    kind = rng.choice([pb.GROUP_ORDERED, pb.GROUP_ORDERED, pb.GROUP_QUEUE])
    settings = pb.GroupSettings(on_gap=pb.GAP_STOP) if rng.random() < 0.4 else pb.GroupSettings()
    return one(create_group=pb.CreateGroup(name=f"g{machine.applied_index}", kind=kind, settings=settings))


def appends(rng, topic):
    numbers = some(rng, range(len(topic.partitions)))
    return [append(topic.topic_id, [b"x"] * rng.randint(1, 9), partition=each) for each in numbers]


def trim(rng, machine):
    move = pb.MoveStarts()
    for topic in rng.choices(list(machine.topics), k=rng.randint(1, 3)):  # in any order, and maybe twice
        starts = [rng.choice([0, each.next_offset, each.next_offset // 2]) for each in topic.partitions]
        move.topics.add(topic_id=topic.topic_id, start_offsets=starts)
    return one(move_starts=move)


def group_command(rng, group, topic):
    group_id, topic_id = group.group_id, topic.topic_id
    numbers = some(rng, range(len(topic.partitions)))
    offsets = [rng.randint(0, topic.partitions[each].next_offset) for each in numbers]
    given = [pb.TopicOffsets(topic_id=topic_id, partitions=numbers, offsets=offsets)]
    owners = [rng.choice([0, *group.members]) for _ in numbers]
    moves = [pb.TopicMoves(topic_id=topic_id, partitions=numbers, members=owners)]
    join = pb.JoinGroup(group_id=group_id, uuid=rng.randbytes(16), topics=[topic.name], lease_ms=30_000)
    choices = [
        *[one(seek_group=pb.SeekGroup(group_id=group_id, topics=given))] * 3,
        one(commit_offsets=pb.CommitOffsets(group_id=group_id, topics=given)),
        one(
            assign_partitions=pb.AssignPartitions(group_id=group_id, expected_epoch=group.epoch, topics=moves)
        ),
        one(join_group=join),
        one(leave_group=pb.LeaveGroup(group_id=group_id, member_ids=group.members)),
        one(sync_group=pb.SyncGroup(group_id=group_id)),
    ]
    if group.kind == pb.GROUP_QUEUE and topic_id in group.topics:
        number, end = numbers[0], topic.partitions[numbers[0]].next_offset
        granted_at = group.topics[topic_id].granted_at[number]
        settle = pb.Settle(group_id=group_id, topic_id=topic_id, partition=number, granted_at=granted_at)
        settle.first = rng.randint(end // 2, end)
        settle.runs.append(min(2, end - settle.first))
        choices += [one(settle=settle)] * 6
    return rng.choice(choices)


def random_entry(rng, machine):
    topics, draw = list(machine.topics), rng.random()
    if len(topics) < 3:
        return [create(f"t{machine.applied_index}", rng.choice([1, 3, 40]))]  # 40: more events than are kept
    topic = rng.choice(topics)
    if len(machine.groups) < 8:
        return [new_group(rng, machine)]
    if draw < 0.25:
        return appends(rng, topic)
    if draw < 0.4:
        return [trim(rng, machine)]
    if draw < 0.9:
        return [group_command(rng, rng.choice(list(machine.groups)), topic)]
    growth = pb.AddPartitions(topic_id=topic.topic_id, partitions=len(topic.partitions) + 2)
    producer = rng.choice([0, *(each.producer_id for each in machine.producers)]), 0, 0
    return [
        rng.choice(
            [
                *[one(add_partitions=growth), open_producer(), append(topic.topic_id, producer=producer)] * 3,
                ((expiry_before(machine, machine.active_base),), ()),
                delete(topic.topic_id),
            ]
        )
    ]


def reached(machine, before):
    """Yield the ways in which the last entry has moved offsets past a trim."""
    for group in machine.groups:
        events = [each for each in group.events if each.stamp >> 12 == machine.applied_index]
        for event in (each for each in events if each.kind in ("skipped", "stopped")):
            yield event.kind, "idle" if group.is_idle else "active"
            if (group.group_id, event.topic_id, event.partition) in before:
                yield "acknowledged jobs"


def derived_files(directory):
    return {
        each.name: each.read_bytes() for pattern in ("*.view", "*.state") for each in directory.rglob(pattern)
    }


@pytest.mark.parametrize(("level", "small_groups"), [(3, 4_096), (7, 4_096), (7, 4)])
def test_trims_and_topic_changes_give_the_state_of_the_release(tmp_path, monkeypatch, level, small_groups):
    monkeypatch.setattr(groups, "LEVEL_3_GROUPS", small_groups)
    rng, digests, paths = random.Random(level + small_groups), [], Counter()
    with machine_on_log(tmp_path / "new", segment_entries=SEGMENT_ENTRIES) as node:
        machine = node.machine
        for time_ms in range(1, 900):
            settled = {
                (group.group_id, topic_id, number)
                for group in machine.groups.active()
                for topic_id, ownership in group.topics.items()
                for number in ownership.settled
            }
            node.entry(*random_entry(rng, machine), time_ms=time_ms, level=level)
            digests.append(hashlib.sha256(machine.snapshot()).hexdigest())
            paths.update(reached(machine, settled))
    ways = {(kind, state) for kind in ("skipped", "stopped") for state in ("idle", "active")}
    assert paths.keys() == {*ways, "acknowledged jobs"}

    arguments = commands.__file__, tmp_path / "new", tmp_path / "old", SEGMENT_ENTRIES, small_groups
    assert released_build().python("-c", REPLAY, *map(str, arguments)).split() == digests
    files = derived_files(tmp_path / "new")
    assert len(files) > 15
    assert files == derived_files(tmp_path / "old")
