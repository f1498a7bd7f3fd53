"""Kafka producers and classic groups in the state machine."""

import pytest

from quorumlog.node.machine.group import offsets
from quorumlog.node.machine.producer import producers
from quorumlog.node.machine.result import Refused
from quorumlog.proto import entry_pb2 as pb
from quorumlog.proto.batch import ENCODING_KAFKA
from quorumlog.proto.reason import Reason
from tests.support.commands import append, create, delete, machine_on_log, open_producer

TOPIC = 1


@pytest.fixture
def node(tmp_path):
    with machine_on_log(tmp_path / "log", segment_entries=4) as made:
        made.entry(create("orders", 2))
        made.one(open_producer(kafka=True))
        yield made
        state = made.machine.snapshot()
    with machine_on_log(tmp_path / "log", segment_entries=4) as reopened:  # from a snapshot, and a replay
        assert reopened.machine.snapshot() == state


def outcome(node, command):
    result = node.one(command)
    return result.reason if isinstance(result, Refused) else result[0]


def produce(node, sequence, count=1, *, epoch=0, partition=0, producer=1, topic=TOPIC):
    """Return the base offset or the reason. The machine reads no body, so any will do."""
    command = append(topic, [b"v"] * count, partition=partition, producer=(producer, epoch, sequence))
    command[0][0].append.batch.encoding = ENCODING_KAFKA
    return getattr(result := outcome(node, command), "base_offset", result)


def test_a_retry_gets_its_first_offset_and_a_gap_is_refused(node):
    assert produce(node, 1) is Reason.OUT_OF_SEQUENCE
    assert [produce(node, sequence, 2) for sequence in range(0, 12, 2)] == [0, 2, 4, 6, 8, 10]
    assert [produce(node, sequence, 2) for sequence in (2, 10)] == [2, 10]
    assert {produce(node, 0, 2), produce(node, 13), produce(node, 10, 1)} == {Reason.OUT_OF_SEQUENCE}


def test_a_client_raises_its_epoch_partition_by_partition(node):
    assert (produce(node, 0), produce(node, 0, partition=1)) == (0, 0)
    assert produce(node, 1, epoch=1) is Reason.OUT_OF_SEQUENCE
    assert produce(node, 0, epoch=1) == 1
    assert produce(node, 1) is Reason.FENCED_PRODUCER
    assert produce(node, 1, partition=1) == 1


def test_neither_kind_writes_under_the_id_of_the_other(node):
    native = outcome(node, open_producer()).producer_id
    assert (produce(node, 0), outcome(node, append(TOPIC, producer=(native, 0, 0))).base_offset) == (0, 1)
    for sequence in (0, 1):
        assert produce(node, sequence, producer=native) is Reason.UNKNOWN_PRODUCER
        assert outcome(node, append(TOPIC, producer=(1, 0, sequence))) is Reason.UNKNOWN_PRODUCER
    assert outcome(node, open_producer(1)) is Reason.UNKNOWN_PRODUCER
    assert produce(node, 0, producer=99) is Reason.UNKNOWN_PRODUCER


def test_a_forgotten_producer_begins_anywhere_and_its_sequence_wraps(monkeypatch, node):
    monkeypatch.setattr(producers, "MAX_PRODUCERS", 1)
    node.one(open_producer(kafka=True), time_ms=2 * producers.RECENT_MS)
    assert [produce(node, 2**31 - 2, 3), produce(node, 1), produce(node, 2**31 - 2, 3)] == [0, 3, 0]
    assert produce(node, 3) is Reason.OUT_OF_SEQUENCE


def test_a_producer_continues_in_a_topic_that_was_created_again(node):
    produce(node, 0, 5)
    node.one(delete(TOPIC))
    assert produce(node, 5, topic=outcome(node, create("orders")).topic_id) == 0


class Classic:
    def __init__(self, node):
        self.node = node
        self.group_id = self.run(create_group=pb.CreateGroup(name="g")).group_id
        self.group = node.machine.groups.named("g")

    def run(self, **operation):
        return outcome(self.node, ((pb.Operation(**operation),), ()))

    def sync(self, number, *names):
        members = [pb.GroupMember(kafka_id=name, assignment=name.encode()) for name in names]
        owners = (
            [pb.TopicMoves(topic_id=TOPIC, partitions=[0, 1, 7], members=[1, len(names), 1])] if names else []
        )
        generation = pb.Generation(number=number, size=len(names))
        sync = pb.SyncGroup(group_id=self.group_id, generation=generation, members=members, owners=owners)
        result = self.run(sync_group=sync)
        return (
            result
            if isinstance(result, Reason)
            else {m.kafka_id: m.member_id for m in self.group.members.values()}
        )

    def commit(self, offset, member_id=0, generation=0, metadata=""):
        topics = [pb.TopicOffsets(topic_id=TOPIC, partitions=[0], offsets=[offset], metadata=[metadata])]
        commit = pb.CommitOffsets(
            group_id=self.group_id, member_id=member_id, generation=generation, topics=topics
        )
        result = self.run(commit_offsets=commit)
        return result if isinstance(result, Reason) else self.group.topics[TOPIC].offset(0)

    def join_natively(self):
        return self.run(join_group=pb.JoinGroup(group_id=self.group_id, uuid=bytes(16), lease_ms=5000))


def test_only_members_of_the_current_generation_commit(node):
    group = Classic(node)
    first = group.sync(1, "a", "b")
    assert group.commit(500, first["b"], 1) == 500  # beyond the end, and not its partition
    second = group.sync(2, "c", "a")
    assert second["a"] == first["a"]
    assert list(group.group.topics[TOPIC].owners) == [second["c"], second["a"]]
    assert group.commit(1, first["a"], 1) is Reason.FENCED_MEMBER
    assert group.commit(1, first["b"], 2) is Reason.UNKNOWN_MEMBER
    assert group.commit(1) is Reason.GROUP_NOT_EMPTY
    assert group.sync(1, "b") is Reason.STALE_EPOCH
    assert group.group.lag(node.machine.topics.with_id(TOPIC)) == [0, 0]


def test_metadata_without_room_is_refused(monkeypatch, node):
    monkeypatch.setattr(offsets, "MAX_ALL_METADATA", 100)
    group = Classic(node)
    group.sync(0)
    assert [group.commit(1, metadata="m" * 100), group.commit(2, metadata="n" * 100)] == [1, 2]
    assert group.commit(3, metadata="m" * 101) is Reason.BAD_REQUEST


def test_offsets_are_made_readable_only_when_native_consumers_take_over(node):
    group = Classic(node)
    members = group.sync(1, "a")
    produce(node, 0, 5)
    group.commit(1, members["a"], 1)
    group.run(move_starts=pb.MoveStarts(topics=[pb.TopicStart(topic_id=TOPIC, start_offsets=[3])]))
    group.run(add_partitions=pb.AddPartitions(topic_id=TOPIC, partitions=3))
    assert [group.group.topics[TOPIC].offset(number) for number in range(3)] == [1, None, None]
    assert group.join_natively() is Reason.BAD_REQUEST
    group.run(leave_group=pb.LeaveGroup(group_id=group.group_id, member_ids=members.values()))
    group.join_natively()
    assert (group.group.kind, group.group.topics[TOPIC].offset(0)) == (pb.GROUP_ORDERED, 3)
    assert group.sync(2, "a") is Reason.GROUP_NOT_EMPTY
