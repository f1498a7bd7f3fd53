"""Ordinary use does not fill the state machine's tables."""

import random

import pytest

from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.group import groups
from quorumlog.node.machine.group.groups import Totals
from quorumlog.node.machine.producer import producers
from quorumlog.node.service.group.expiry import EMPTY_MS, expired
from quorumlog.proto import entry_pb2 as pb
from quorumlog.proto.reason import Reason
from tests.support.commands import append, create, delete, expiry_before, machine_on_log, open_producer
from tests.support.machine.groups import Side, one
from tests.support.work import counting


@pytest.fixture
def node(tmp_path, level, monkeypatch):
    with machine_on_log(tmp_path, segment_entries=4) as made:
        made.entry(create("orders", 3), level=level)
        yield made
        assert made.machine.groups.usage == Totals(made.machine.groups).current()
        state = made.machine.snapshot()
    with machine_on_log(tmp_path, segment_entries=4) as reopened:
        assert reopened.machine.snapshot() == state


@pytest.mark.parametrize(("level", "slots"), [(3, 3), (4, 0), (NEWEST_LEVEL, 0)])
def test_an_empty_group_without_offsets_holds_no_slots_and_expires(node, slots):
    side = Side(node)
    sync = pb.SyncGroup(group_id=side.group_id, owners=[pb.TopicMoves(topic_id=1)])
    sync.members.add(kafka_id="a")
    node.one(one(sync_group=sync))
    assert node.machine.groups.usage.partitions == 3
    side.leave(*side.group.members)
    assert node.machine.groups.usage.partitions == slots
    assert list(expired([side.group], node.machine, 1_000 + EMPTY_MS))


@pytest.mark.parametrize(("level", "count"), [(4, 1), (5, 2)])
def test_an_empty_group_with_offsets_keeps_its_other_topics(node, count):
    node.one(create("second"))
    side, second = Side(node), node.machine.topics.named("second").topic_id
    side.seek(0, 0)
    sync = pb.SyncGroup(group_id=side.group_id, owners=[pb.TopicMoves(topic_id=second)])
    sync.members.add(kafka_id="a")
    node.one(one(sync_group=sync))
    node.one(one(sync_group=pb.SyncGroup(group_id=side.group_id)))
    assert len(side.group.topics) == count


@pytest.mark.parametrize(("level", "count"), [(3, 0), (4, 1)])
def test_the_cluster_sets_the_expiry_of_groups(node, count):
    side = Side(node)
    side.seek(0, 0)
    assert not list(expired([side.group], node.machine, 1_000 + EMPTY_MS))
    node.one(one(set_log_limit=pb.SetLogLimit(limit=pb.LOG_GROUP_EXPIRY_MS, value=5_000)))
    assert len(list(expired([side.group], node.machine, 6_000))) == count


@pytest.mark.parametrize(("level", "count"), [(3, 10), (4, 20)])
def test_level_4_has_room_for_more_groups_and_encodes_them_ahead(node, count, monkeypatch):
    monkeypatch.setattr(groups, "LEVEL_3_GROUPS", 10)
    node.entry(*(one(create_group=pb.CreateGroup(name=f"g{n}")) for n in range(20)))
    while node.machine.groups.encode_idle():
        pass
    assert sum(group.frozen is not None for group in node.machine.groups) == count


@pytest.mark.parametrize(("level", "partitions"), [(3, 3), (4, 6)])
def test_level_4_has_room_for_more_partitions_in_groups(node, partitions, monkeypatch):
    monkeypatch.setattr(groups, "LEVEL_3_PARTITIONS", 5)
    offsets = [pb.TopicOffsets(topic_id=1, partitions=[0], offsets=[0])]
    for name in "ab":
        (created,) = node.one(one(create_group=pb.CreateGroup(name=name)))
        node.one(one(seek_group=pb.SeekGroup(group_id=created.group_id, topics=offsets)))
    assert node.machine.groups.usage.partitions == partitions


@pytest.mark.parametrize(("level", "offset"), [(3, 5), (4, 2)])
def test_below_level_4_a_trim_moves_an_idle_group_at_once(node, offset, monkeypatch):
    node.one(append(1, [b"x"] * 10))
    side = Side(node)
    side.commit(0, 0, 2)
    monkeypatch.setattr(groups, "LEVEL_3_GROUPS", 0)
    node.one(one(move_starts=pb.MoveStarts(topics=[pb.TopicStart(topic_id=1, start_offsets=[5, 0, 0])])))
    assert side.offset(0) == offset


@pytest.mark.parametrize(("level", "offset"), [(3, 2), (4, 5)])
def test_below_level_4_a_join_moves_no_offset(tmp_path, level, offset):
    with machine_on_log(tmp_path) as node:
        node.entry(create("orders"), level=level)
        node.one(append(1, [b"x"] * 10))
        side = Side(node)
        side.commit(0, 0, 2)
        node.machine.topics.named("orders").partitions[0].start_offset = 5  # a trim would move the group
        side.join("a")
        assert side.offset(0) == offset


@pytest.mark.parametrize(
    "use",
    [
        lambda side: side.join("a"),
        lambda side: side.commit(0, 0, 3),
        lambda side: side.result(one(sync_group=pb.SyncGroup(group_id=side.group_id))),
    ],
    ids=["join", "commit", "kafka"],
)
def test_an_idle_group_of_a_large_table_learns_of_a_trim_when_it_is_used(node, monkeypatch, use):
    monkeypatch.setattr(groups, "LEVEL_3_GROUPS", 0)
    node.one(append(1, [b"x"] * 10))
    side = Side(node)
    side.seek(0, 2)
    node.no_op()
    node.one(((expiry_before(node.machine, 5),), ()))
    assert side.offset(0) == 2
    use(side)
    assert side.offset(0) == 10
    assert "8 records are gone" in [event.reason for event in side.group.events]


def commit(group_id, topic_id, metadata=""):
    offsets = pb.TopicOffsets(topic_id=topic_id, partitions=[0], offsets=[0], metadata=[metadata])
    return one(commit_offsets=pb.CommitOffsets(group_id=group_id, topics=[offsets]))


async def test_a_topic_change_and_the_next_snapshot_copy_no_idle_group(node):
    created = node.entry(*(one(create_group=pb.CreateGroup(name=f"g{n}")) for n in range(50)))
    node.entry(*(commit(each.group_id, 1) for (each,) in created))
    node.no_op()
    node.no_op()  # starts a segment, so that the counted entries write no snapshot
    while node.machine.groups.encode_idle():
        pass
    for change, slots in (
        (one(add_partitions=pb.AddPartitions(topic_id=1, partitions=4)), 200),
        (delete(1), 0),
    ):
        with counting("group/ownership.py") as work:
            node.one(change)
            node.machine.capture()
            assert node.machine.groups.usage.partitions == slots
        assert work.total < 50


def idle_groups(node, topic_id, count):
    partitions = range(len(node.machine.topics.with_id(topic_id).partitions))
    node.entry(*(append(topic_id, partition=each) for each in partitions))
    offsets = pb.TopicOffsets(topic_id=topic_id, partitions=partitions, offsets=[0] * len(partitions))
    created = node.entry(*(one(create_group=pb.CreateGroup(name=f"{topic_id}-{n}")) for n in range(count)))
    node.entry(*(one(seek_group=pb.SeekGroup(group_id=x.group_id, topics=[offsets])) for (x,) in created))
    return [node.machine.groups.find(each.group_id) for (each,) in created]


async def test_a_trim_makes_no_call_for_each_offset_or_for_groups_of_other_topics(node, monkeypatch):
    monkeypatch.setattr(groups.Groups, "_check", lambda _: None)
    (wide,) = node.one(create("wide", 1_000))
    idle_groups(node, 1, 1_000)
    readers = idle_groups(node, wide.topic_id, 5)
    assert node.machine.groups.usage.partitions == 8_000
    while node.log.should_roll(1 << 10):  # so that the counted entry writes no snapshot
        node.no_op()
    start = pb.TopicStart(topic_id=wide.topic_id, start_offsets=[1] * 1_000)
    with counting("node/machine/group/") as work:
        node.one(one(move_starts=pb.MoveStarts(topics=[start])))
    assert [each.topics[wide.topic_id].offset(0) for each in readers] == [1] * 5
    assert [event.partition for event in readers[0].events] == [*range(968, 1_000)]
    assert work.total < 500
    assert [each.history[-1][0] for each in readers] == [32] * 5, "a trim's events are one item"


def test_a_trim_wakes_the_coordinator_only_for_the_groups_that_it_stops(node):
    skipping, stopping = idle_groups(node, 1, 2)
    settings = pb.GroupSettings(on_gap=pb.GAP_STOP)
    node.one(one(configure_group=pb.ConfigureGroup(group_id=stopping.group_id, settings=settings)))
    node.machine.groups.take_changed()
    node.one(one(move_starts=pb.MoveStarts(topics=[pb.TopicStart(topic_id=1, start_offsets=[1])])))
    assert node.machine.groups.take_changed() == {skipping.group_id: False, stopping.group_id: True}


def random_command(rng, machine):
    topic, group = rng.choice([None, *machine.topics]), rng.choice([None, *machine.groups])
    if topic is None:
        return create(f"t{machine.applied_index}")
    if group is None:
        settings = pb.GroupSettings(dead_letters=rng.choice([0, topic.topic_id]))
        return one(create_group=pb.CreateGroup(name=f"g{machine.applied_index}", settings=settings))
    group_id, topic_id = group.group_id, topic.topic_id
    return rng.choice(
        [
            *[commit(group_id, topic_id, "m" * rng.randrange(50))] * 6,
            *[one(add_partitions=pb.AddPartitions(topic_id=topic_id, partitions=len(topic.partitions) + 1))]
            * 3,
            *[one(leave_group=pb.LeaveGroup(group_id=group_id, member_ids=group.members))] * 2,
            one(join_group=pb.JoinGroup(group_id=group_id, uuid=bytes(16), topics=["t"], lease_ms=30_000)),
            one(sync_group=pb.SyncGroup(group_id=group_id)),
            one(delete_group=pb.DeleteGroup(group_id=group_id)),
            append(topic_id),
            ((expiry_before(machine, machine.active_base),), ()),
            delete(topic_id),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("level", [3, NEWEST_LEVEL])
@pytest.mark.parametrize("seed", range(3))
def test_the_state_does_not_depend_on_encoding_lookups_or_restores(tmp_path, monkeypatch, seed, level):
    monkeypatch.setattr(groups, "LEVEL_3_GROUPS", 4)
    rng, captures = random.Random(seed), []
    with (
        machine_on_log(tmp_path / "eager", segment_entries=40) as eager,
        machine_on_log(tmp_path / "lazy", segment_entries=40) as lazy,
    ):
        table = lazy.machine.groups
        for time_ms in range(1, 300):
            command = random_command(rng, eager.machine)
            first, second = (each.entry(command, time_ms=time_ms, level=level) for each in (eager, lazy))
            assert first == second
            for group in eager.machine.groups:
                group.frozen = None
            state = eager.machine.snapshot()
            match rng.randrange(8):
                case 0:
                    table.encode_idle()
                case 1:
                    table.load(pb.StateSnapshot.FromString(state))()
                case 2:
                    assert [each.partition_count for each in table] == [
                        each.partition_count for each in eager.machine.groups
                    ]
                case 3 | 4:
                    assert table.usage == Totals(eager.machine.groups).current()
                case 5 | 6:
                    captures.append((lazy.machine.capture(), state))
    assert all(capture.to_bytes() == state for capture, state in captures)


def test_recent_producers_are_kept_and_old_ones_make_room(node, monkeypatch):
    monkeypatch.setattr(producers, "MAX_STREAMS", 1)
    monkeypatch.setattr(producers, "MAX_RECENT_STREAMS", 2)
    node.entry(*[open_producer()] * 3)
    first, second, third = (append(1, producer=(number, 0, 0)) for number in (1, 2, 3))
    node.entry(first, second)
    refused = node.one(third)
    assert (refused.reason, refused.full_table) == (Reason.BUSY, "producer_partitions")
    assert node.one(first, time_ms=producers.RECENT_MS)[0].duplicate
    node.one(open_producer(), time_ms=producers.RECENT_MS)
    assert not node.one(append(1, producer=(4, 0, 0)), time_ms=1_000 + producers.RECENT_MS)[0].duplicate
