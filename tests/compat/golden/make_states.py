"""Makes the fixtures `states`: random entries, and the states that a release computes from them."""

import json
import random
import tempfile
from pathlib import Path
from unittest.mock import patch

from quorumlog.node.machine.group import groups
from quorumlog.proto import entry_pb2 as pb
from quorumlog.proto.features import Feature
from tests.compat.golden import replay
from tests.support.commands import append, create, delete, expiry_before, machine_on_log, open_producer
from tests.support.machine.groups import one
from tests.support.machine.operations import archive, rise

ENTRIES = 900
SEED = 2
LATER_OPERATIONS = {"add_partitions": 2, "sync_group": 3, "consumer_heartbeat": 5}  # by their first level
TIME_MS = 1_790_000_000_000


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
        one(join_group=join),
        one(leave_group=pb.LeaveGroup(group_id=group_id, member_ids=group.members)),
        one(sync_group=pb.SyncGroup(group_id=group_id)),
    ]
    if not group.is_kafka:  # the coordinator leaves a classic group to its members
        choices += [
            one(assign_partitions={"group_id": group_id, "expected_epoch": group.epoch, "topics": moves})
        ]
    if group.kind == pb.GROUP_QUEUE and topic_id in group.topics:
        number, end = numbers[0], topic.partitions[numbers[0]].next_offset
        granted_at = group.topics[topic_id].granted_at[number]
        settle = pb.Settle(group_id=group_id, topic_id=topic_id, partition=number, granted_at=granted_at)
        settle.first = rng.randint(end // 2, end)
        settle.runs.append(min(2, end - settle.first))
        choices += [one(settle=settle)] * 6
    return rng.choice(choices)


def kafka_command(rng, group, topic):
    """Return a heartbeat of the consumer protocol, or the assignment that the coordinator would make."""
    if group.members and rng.random() < 0.3:
        numbers = some(rng, range(len(topic.partitions)))
        moves = pb.TopicMoves(topic_id=topic.topic_id, partitions=numbers)
        moves.members.extend(rng.choice(list(group.members)) for _ in numbers)
        return one(
            assign_partitions={"group_id": group.group_id, "expected_epoch": group.epoch, "topics": [moves]}
        )
    beat = pb.ConsumerHeartbeat(group_id=group.group_id, kafka_id=rng.choice("ab"))
    if member := group.with_kafka_id(beat.kafka_id):
        beat.epoch = member.epoch
        beat.owned.SetInParent()
    else:
        beat.member.topics.append(topic.name)
    return one(consumer_heartbeat=beat)


def cleaning(rng, machine, topic):
    """Return a step of a compaction or a redaction."""
    topic_id, present = topic.topic_id, machine.archives.topics.get(topic.topic_id)
    at, number = present.raft_index if present else 0, rng.randrange(len(topic.partitions))
    offsets = [rng.randint(0, topic.partitions[number].next_offset)]
    settings = {"cleanup": pb.CLEANUP_COMPACT, "delete_retention_ms": rng.randint(1, 9)}
    files = {
        "topic_id": topic_id,
        "newest_only": rng.random() < 0.7,
        "redacted_through": machine.applied_index,
    }
    return rng.choice(
        [
            one(configure_topic={"topic_id": topic_id, "settings": settings}),
            archive(at, machine.active_base, machine.applied_index, **files),
            one(redact={"topic_id": topic_id, "partition": number, "offsets": offsets, "archived_at": at}),
            one(redact={"topic_id": topic_id, "done": True}),
        ]
    )


def administration(rng):
    return rng.choice(
        [
            one(use_key={"key_id": rng.choice([0, 7, 8])}),
            one(set_role={"name": "describe", "rights": {"roles": ["consume"]}}),
            one(add_grant={"clients": "monitor", "rights": {"roles": ["describe"]}}),
            one(set_log_limit={"limit": rng.choice(pb.LogLimit.values()), "value": 10**9}),
            open_producer(name=rng.choice("ab")),
        ]
    )


def random_entry(rng, machine):
    topics, draw = list(machine.topics), rng.random()
    if len(topics) < 3:
        return [create(f"t{machine.applied_index}", rng.choice([1, 3, 40]))]  # 40: more events than are kept
    topic = rng.choice(topics)
    if draw < 0.2:
        return appends(rng, topic)
    if machine.feature_level > 1 and draw < 0.9:
        if len(machine.groups) < 8:
            return [new_group(rng, machine)]
        if draw < 0.3:
            return [trim(rng, machine)]
        if draw < 0.45:
            return [cleaning(rng, machine, topic)]
        if draw < 0.5:
            return [administration(rng)]
        kafka, *others = machine.groups
        return [
            kafka_command(rng, kafka, topics[0])
            if draw < 0.55
            else group_command(rng, rng.choice(others), topic)
        ]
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


def is_known(operation, level):
    return level >= LATER_OPERATIONS.get(operation.WhichOneof("operation"), 1)


def entries_of(levels):
    """Return the payloads of random entries. The log rises through `levels` at even intervals."""
    rng, paths = random.Random(f"{SEED} {levels}"), set()
    with (
        tempfile.TemporaryDirectory() as name,
        machine_on_log(Path(name), segment_entries=replay.SEGMENT_ENTRIES) as node,
    ):
        machine = node.machine
        node.entry(create("first"), time_ms=TIME_MS, level=levels[0])
        while (index := machine.applied_index) < ENTRIES:
            level = levels[index * len(levels) // ENTRIES]
            entry = random_entry(rng, machine) if level == machine.feature_level else [rise(level)]
            if all(is_known(operation, machine.feature_level) for each, _ in entry for operation in each):
                settled = {
                    (group.group_id, topic_id, number)
                    for group in machine.groups.active()
                    for topic_id, ownership in group.topics.items()
                    for number in ownership.settled
                }
                node.entry(*entry, time_ms=TIME_MS + index, level=machine.feature_level)
                paths.update(reached(machine, settled))
        if len(levels) == 1 and machine.has(Feature.UNREAD_GAPS):
            ways = {(kind, state) for kind in ("skipped", "stopped") for state in ("idle", "active")}
            assert paths == {*ways, "acknowledged jobs"}, "choose another SEED"
        return [bytes(frame.payload()).hex() for frame in node.frames]


def make(build, file, levels, level_3_groups=groups.LEVEL_3_GROUPS):
    """Write a history to a file, with the outcome that `build` computes."""
    with patch.object(groups, "LEVEL_3_GROUPS", level_3_groups):
        history = {"entries": entries_of(levels), "level_3_groups": level_3_groups}
    file.write_text(json.dumps(history | {"is_first_release": build.level == 1}))
    build.python(replay.__file__, str(build.source / "tests" / "support" / "commands.py"), str(file))
