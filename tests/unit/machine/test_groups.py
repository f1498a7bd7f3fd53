"""Consumer groups in the state machine: members, assignments, offsets, and what late messages can do."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumlog.node.machine.group import groups as groups_module
from quorumlog.node.machine.group import memberships
from quorumlog.node.machine.group.ownership import NO_ONE
from quorumlog.node.machine.result import OffsetsCommitted
from quorumlog.proto.reason import Reason
from tests.support.commands import MachineOnLog, append, create, delete, machine_on_log
from tests.support.machine.groups import Side, move_start, one, pb, reason


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MachineOnLog]:
    """Topic 1 with three partitions; partition 0 has ten records."""
    with machine_on_log(tmp_path) as made:
        made.one(create("orders", 3))
        made.one(append(1, [b"x"] * 10))
        yield made


@pytest.fixture
def side(node: MachineOnLog) -> Side:
    return Side(node)


def test_ids_are_stamps_and_rise(side: Side) -> None:
    assert side.group_id == 3 << 12
    first, second = side.join("a"), side.join("b")
    assert side.group_id < first < second
    both = side.node.entry(
        one(create_group=pb.CreateGroup(name="x")), one(create_group=pb.CreateGroup(name="y"))
    )
    ids = [result[0].group_id for result in both]  # type: ignore[index,union-attr]
    assert ids == [6 << 12, (6 << 12) + 1]


def test_a_partition_begins_where_the_entry_says_that_gives_it_out(side: Side) -> None:
    member = side.join("a")
    side.assign({0: member, 1: member})
    assert side.owners() == [member, member, 0]
    assert (side.offset(0), side.offset(1), side.offset(2)) == (0, 0, None)


@pytest.mark.parametrize(
    ("settings", "given", "expected"),
    [({"latest": True}, 0, 10), ({"start_time_ms": 5}, 7, 7), ({"start_time_ms": 5}, 99, 10), ({}, 0, 0)],
)
def test_the_start_is_that_of_the_group(
    side: Side, settings: dict[str, Any], given: int, expected: int
) -> None:
    configuration = pb.ConfigureGroup(group_id=side.group_id, settings=pb.GroupSettings(**settings))
    side.result(one(configure_group=configuration))
    side.assign({0: side.join("a")}, offsets=[given])
    assert side.offset(0) == expected


def test_a_topic_that_comes_later_is_read_from_its_first_record(side: Side) -> None:
    latest = pb.GroupSettings(latest=True)
    side.result(one(configure_group=pb.ConfigureGroup(group_id=side.group_id, settings=latest)))
    side.node.one(create("bills"))
    topic = side.node.machine.topics.named("bills")
    assert topic is not None
    side.node.one(append(topic.topic_id, [b"x"] * 3))
    side.assign({0: side.join("a", ("bills",))}, topic.topic_id)
    assert side.group.topics[topic.topic_id].offset(0) == 0


def test_a_partition_moves_when_its_owner_gives_it_back(side: Side) -> None:
    """Commit, give back and hand over are one entry: the next owner repeats nothing."""
    first, second = side.join("a"), side.join("b")
    side.assign({0: first})
    old = side.grant(0)
    side.assign({0: second})
    assert side.owners()[0] == first
    assert side.group.topics[1].pending[0] == second
    assert side.commit(first, 0, 4) == OffsetsCommitted()
    epoch = side.group.epoch
    assert side.commit(first, 0, 6, release=True) == OffsetsCommitted()
    assert side.owners()[0] == second
    assert side.offset(0) == 6
    assert side.grant(0) > old
    assert side.group.epoch == epoch, "what the epoch says was carried out"
    late = side.commit(first, 0, 9, old)
    assert reason(late) is Reason.FENCED_MEMBER
    assert "the partition is assigned to b@" in late.message
    assert side.offset(0) == 6


def test_the_last_commit_counts(side: Side) -> None:
    member = side.join("a")
    side.assign({0: member})
    side.commit(member, 0, 8)
    assert side.commit(member, 0, 5) == OffsetsCommitted()
    assert side.offset(0) == 5
    assert reason(side.commit(member, 0, 11)) is Reason.BAD_REQUEST, "there are ten records"


def test_a_seek_ends_what_was_in_hand(side: Side) -> None:
    member = side.join("a")
    side.assign({0: member})
    old = side.grant(0)
    side.commit(member, 0, 8)
    side.seek(0, 2)
    assert side.offset(0) == 2
    assert side.owners()[0] == member
    assert reason(side.commit(member, 0, 9, old)) is Reason.FENCED_MEMBER
    assert side.commit(member, 0, 3) == OffsetsCommitted()


def test_without_a_member_only_free_partitions_are_committed(side: Side) -> None:
    assert side.commit(0, 1, 0) == OffsetsCommitted()
    side.commit(0, 0, 7)
    side.commit(0, 0, 3)
    assert side.offset(0) == 3, "a program that does not join decides alone"
    member = side.join("a")
    side.assign({0: member})
    assert side.offset(0) == 3
    assert reason(side.commit(0, 0, 5)) is Reason.FENCED_MEMBER


def test_a_restarted_instance_takes_over_at_once(side: Side) -> None:
    first = side.join("a", instance_id="pod-1")
    side.assign({0: first, 2: first})
    old = side.grant(0)
    second = side.join("b", instance_id="pod-1")
    assert side.owners() == [second, 0, second]
    assert list(side.group.members) == [second]
    assert reason(side.commit(first, 0, 1, old)) is Reason.FENCED_MEMBER
    gone = side.leave(first)
    assert reason(gone) is Reason.UNKNOWN_MEMBER
    assert "replaced" in gone.message


def test_a_repeated_join_is_the_same_member(side: Side) -> None:
    first = side.join("a")
    epoch = side.group.epoch
    assert side.join("a") == first
    assert side.group.epoch == epoch
    assert side.join("a", ("orders", "bills")) == first
    assert side.group.epoch > epoch


def test_who_leaves_frees_its_partitions_or_hands_them_on(side: Side) -> None:
    first, second = side.join("a"), side.join("b")
    side.assign({0: first, 1: first, 2: first})
    side.assign({1: second, 2: 0})
    assert list(side.group.topics[1].pending) == [0, second, NO_ONE]
    side.leave(first)
    assert side.owners() == [0, second, 0]
    side.leave(second)
    assert side.owners() == [0, 0, 0]
    assert side.group.emptied_ms == 1_000


def test_an_old_decision_is_refused(side: Side) -> None:
    member = side.join("a")
    epoch = side.group.epoch
    side.join("b")
    assert reason(side.assign({0: member}, epoch=epoch)) is Reason.STALE_EPOCH
    side.assign({0: member})
    place = pb.GrantedPartitions(topic_id=1, partitions=[0], granted_at=[side.grant(0)])
    taking = pb.TakePartitions(group_id=side.group_id, topics=[place], reason="too late")
    side.result(one(take_partitions=taking))
    assert side.owners()[0] == 0
    assert reason(side.result(one(take_partitions=taking))) is Reason.STALE_EPOCH


def test_what_cannot_be_assigned_is_refused(side: Side) -> None:
    member = side.join("a")
    assert reason(side.assign({7: member})) is Reason.UNKNOWN_PARTITION
    assert reason(side.assign({0: 99})) is Reason.UNKNOWN_MEMBER
    assert reason(side.assign({0: member}, topic_id=99)) is Reason.UNKNOWN_TOPIC
    assert reason(side.assign({0: member}, offsets=[1, 2])) is Reason.BAD_REQUEST


def test_an_offset_below_the_start_is_lifted(side: Side) -> None:
    member = side.join("a")
    side.assign({0: member})
    side.commit(member, 0, 3)
    move_start(side.node, 8)
    assert side.offset(0) == 8
    assert side.owners()[0] == member
    last = side.group.events[-1]
    assert (last.kind, last.reason) == ("skipped", "5 records are gone")


@pytest.mark.parametrize(("level", "expected"), [(6, [None] * 5), (7, [0, 0, 3, None, None])])
def test_a_group_remembers_a_gap_until_it_commits_past_it_or_is_reset(side, level, expected):
    def gap_after_a_restart():
        state = pb.StateSnapshot.FromString(side.node.machine.snapshot())
        state.feature_level = level
        side.node.machine.restore(state.raft_index + 1, state.SerializeToString())
        return side.group.topics[1].gap_start(0)

    member = side.join("a")
    side.assign({0: member})
    assert gap_after_a_restart() is None
    steps = (
        lambda: move_start(side.node, 4),
        lambda: move_start(side.node, 6),
        lambda: side.commit(member, 0, 3),  # records that it had fetched before
        lambda: side.commit(member, 0, 6),
        lambda: (move_start(side.node, 8), side.seek(0, 0)),
    )
    for step, gap in zip(steps, expected, strict=True):
        step()
        assert gap_after_a_restart() == gap


def test_a_group_may_stop_at_a_gap(side: Side) -> None:
    settings = pb.GroupSettings(on_gap=pb.GAP_STOP)
    side.result(one(configure_group=pb.ConfigureGroup(group_id=side.group_id, settings=settings)))
    member = side.join("a")
    side.assign({0: member})
    move_start(side.node, 8)
    assert side.owners()[0] == 0
    assert reason(side.assign({0: member})) is Reason.BAD_REQUEST
    side.seek(0, 9)
    side.assign({0: member})
    assert (side.owners()[0], side.offset(0)) == (member, 9)


def test_a_deleted_topic_is_forgotten(side: Side) -> None:
    side.assign({0: side.join("a")})
    side.node.one(delete(1))
    assert not side.group.topics


def test_a_group_is_deleted_only_if_no_one_uses_it(side: Side) -> None:
    member = side.join("a")
    deletion = pb.DeleteGroup(group_id=side.group_id)
    assert reason(side.result(one(delete_group=deletion))) is Reason.GROUP_NOT_EMPTY
    side.leave(member)
    timed = pb.DeleteGroup(group_id=side.group_id, emptied_ms=5)
    assert reason(side.result(one(delete_group=timed))) is Reason.STALE_EPOCH
    side.result(one(delete_group=deletion))
    assert side.node.machine.groups.named("billing") is None
    assert reason(side.result(one(delete_group=deletion))) is Reason.UNKNOWN_GROUP


def test_the_bounds(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    assert reason(side.result(one(create_group=pb.CreateGroup(name="billing")))) is Reason.GROUP_EXISTS
    for name in ("", "x" * 250, "a\n"):
        assert reason(side.result(one(create_group=pb.CreateGroup(name=name)))) is Reason.BAD_NAME
    odd = pb.CreateGroup(name="odd", settings=pb.GroupSettings(assignor="best"))
    assert reason(side.result(one(create_group=odd))) is Reason.BAD_REQUEST
    for fields in ({"uuid": b"1"}, {"lease_ms": 5}, {"globs": ["*"] * 17}, {"client_id": "x" * 70_000}):
        assert reason(side.join("a", **fields)) is Reason.BAD_REQUEST
    monkeypatch.setattr(groups_module, "MAX_GROUPS", 1)
    assert reason(side.result(one(create_group=pb.CreateGroup(name="two")))) is Reason.BAD_REQUEST
    monkeypatch.setattr(memberships, "MAX_MEMBERS", 1)
    member = side.join("a")
    assert reason(side.join("b")) is Reason.BAD_REQUEST
    monkeypatch.setattr(groups_module, "MAX_PARTITIONS", 2)
    assert reason(side.assign({0: member})) is Reason.BAD_REQUEST


@pytest.mark.slow
def test_a_state_has_everything(side: Side) -> None:
    """G1, in a random life: one owner, commits only under the present grant, and states that are whole."""
    dice = random.Random(7)
    members = [side.join("a"), side.join("b")]
    side.assign({0: members[0], 1: members[1]})
    grants: set[tuple[int, int]] = set()  # that have ended: member, stamp
    for step in range(300):
        partition, member = dice.randrange(3), dice.choice(members)
        before = side.owners()[partition], side.grant(partition)
        action = dice.randrange(5)
        if action == 0:
            side.assign({partition: dice.choice([*members, 0])})
        elif action == 1:
            side.commit(
                member, partition, dice.randrange(11) if not partition else 0, release=dice.random() < 0.5
            )
        elif action == 2 and grants:
            late, grant = dice.choice(sorted(grants))
            if late in side.group.members:
                assert reason(side.commit(late, partition, 0, grant)) is Reason.FENCED_MEMBER
        elif action == 3:
            side.seek(partition, 0)
        elif step % 7 == 0:
            side.leave(member)
            members[members.index(member)] = side.join(f"m{step}")
        if (side.owners()[partition], side.grant(partition)) != before and before[0]:
            grants.add(before)
        snapshot = side.node.machine.snapshot()
        side.node.machine.groups.load(pb.StateSnapshot.FromString(snapshot))()
        assert side.node.machine.snapshot() == snapshot


def test_topics_have_one_order_on_all_nodes(side: Side, tmp_path: Path) -> None:
    """A node that was given a snapshot must take the same way as one that was there all the time."""
    for name in ("two", "three"):
        side.node.one(create(name))
    for topic_id in sorted((topic.topic_id for topic in side.node.machine.topics), reverse=True):
        offsets = pb.TopicOffsets(topic_id=topic_id, partitions=[0], offsets=[0])
        side.result(one(commit_offsets=pb.CommitOffsets(group_id=side.group_id, topics=[offsets])))
    assert list(side.group.topics) == sorted(side.group.topics)


@pytest.mark.parametrize("name", ["a\nb", "\x7f", "\x85", "", "x" * 250])
def test_names_without_control_characters(side: Side, name: str) -> None:
    assert reason(side.result(one(create_group=pb.CreateGroup(name=name)))) is Reason.BAD_NAME


def test_any_other_name_is_taken_by_every_version_of_python(side: Side) -> None:
    side.result(one(create_group=pb.CreateGroup(name="\U0001fae8 caf\u00e9")))


def test_metadata_that_has_no_room_is_dropped(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups_module, "MAX_ALL_METADATA", 100)
    for partition, text in ((0, "x" * 90), (1, "y" * 90), (1, "z")):
        offsets = pb.TopicOffsets(topic_id=1, partitions=[partition], offsets=[0], metadata=[text])
        side.result(one(commit_offsets=pb.CommitOffsets(group_id=side.group_id, topics=[offsets])))
    assert side.group.topics[1].metadata == {0: "x" * 90, 1: "z"}


def test_members_with_many_topics_have_a_common_bound(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memberships, "MAX_ALL_JOINS", 5_000)
    side.join("a", ("x" * 2_000,))
    assert reason(side.join("b", ("y" * 4_000,))) is Reason.BAD_REQUEST
    side.join("c")


def test_patterns_know_only_the_star(side: Side) -> None:
    assert reason(side.join("a", (), globs=["logs.[!x]*"])) is Reason.BAD_REQUEST
    side.join("a", (), globs=["logs.*"])


def test_a_restarted_static_member_still_gets_the_partition_that_it_waited_for(side: Side) -> None:
    owner, waiting = side.join("a"), side.join("b", instance_id="static")
    side.assign({0: owner})
    side.assign({0: waiting})
    restarted = side.join("c", instance_id="static")
    side.commit(owner, 0, 4, release=True)
    assert (side.owners()[0], side.offset(0)) == (restarted, 4)


def test_a_release_can_keep_the_committed_offset(side: Side) -> None:
    member = side.join("a")
    side.assign({0: member})
    side.commit(member, 0, 4)
    side.commit(member, 0, 0, release=True, keep=True)
    assert (side.owners()[0], side.offset(0)) == (0, 4)


def test_long_metadata_of_one_commit_is_stored_while_it_fits(
    side: Side, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "x" * 1_000
    monkeypatch.setattr(groups_module, "MAX_ALL_METADATA", 2 * len(text))
    offsets = {"topic_id": 1, "partitions": [0, 1, 2], "offsets": [0] * 3, "metadata": [text] * 3}
    for _ in range(2):  # the second commit replaces the first one's
        side.result(one(commit_offsets={"group_id": side.group_id, "topics": [offsets]}))
        assert side.group.topics[1].metadata == {0: text, 1: text}


def test_a_kafka_generation_beyond_the_limit_of_partitions_has_no_owners(
    side: Side, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(groups_module, "MAX_PARTITIONS", 2)
    owners = [{"topic_id": 1, "partitions": [0], "members": [0]}]
    side.result(one(sync_group={"group_id": side.group_id, "members": [{"kafka_id": "a"}], "owners": owners}))
    assert (len(side.group.members), side.group.topics) == (1, {})
