"""The producer ids of a restored cluster."""

import pytest

from quorumlog.node.machine.producer.ids import RESTORE_IDS, fence_producers
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import append, create, machine_on_log, open_producer, transaction
from tests.support.machine.operations import TOPIC, rise


def restore(node):
    state = entry_pb2.StateSnapshot.FromString(node.machine.snapshot())
    state.membership = b""
    state.birth_id = b"a backup"
    fence_producers(state)
    node.machine.restore(state.raft_index + 1, state.SerializeToString())


def init(**fields):
    return (entry_pb2.Operation(init_transactions=entry_pb2.InitTransactions(name="tx", **fields)),), ()


@pytest.fixture
def node(tmp_path):
    with machine_on_log(tmp_path) as made:
        made.one(create("t"))
        yield made


@pytest.mark.parametrize(
    "opening", [open_producer(), open_producer(name="n"), open_producer(kafka=True), init()]
)
def test_no_id_is_issued_before_the_cluster_has_its_identity(node, opening):
    restore(node)
    assert node.one(opening).reason is Reason.BUSY
    node.change_members(b"n1")
    (opened,) = node.one(opening)
    assert opened.producer_id == float(opened.producer_id) > 2**40


def test_the_range_depends_on_the_identity_and_for_disk_images_on_the_time(node):
    def first_id(membership, time_ms):
        restore(node)
        node.change_members(membership)
        return node.one(open_producer(), time_ms)[0].producer_id

    ids = first_id(b"one", 1_000), first_id(b"one", 1_000), first_id(b"other", 1_000), first_id(b"one", 1_001)
    assert ids[0] == ids[1]
    assert len({each >> 32 for each in ids}) == 3


def test_a_name_keeps_its_mark_but_not_its_id(node):
    (old,) = node.one(open_producer(name="outbox", opener=7))
    node.one(transaction(1, mark=5))
    node.one(append(TOPIC, producer=(old.producer_id, 0, 0)))
    restore(node)
    node.change_members(b"n1")
    survivor = (
        append(TOPIC, producer=(old.producer_id, 0, 1)),
        transaction(1, mark=5),
        transaction(2),
        open_producer(old.producer_id),
        open_producer(name="outbox", opener=7, again=True),
        init(producer_id=old.producer_id + 1),
    )
    assert {node.one(each).reason for each in survivor} == {Reason.FENCED_PRODUCER}
    (new,) = node.one(open_producer(name="outbox", opener=8))
    assert (new.mark, new.producer_id != old.producer_id) == (5, True)
    node.machine.restore(node.machine.applied_index + 1, node.machine.snapshot())
    assert {node.one(each).reason for each in survivor} == {Reason.FENCED_PRODUCER}
    assert node.one(open_producer())[0].producer_id == new.producer_id + 1


def test_ids_follow_the_clock_only_from_level_6(node):
    now_ms = 1_800_000_000_000
    state = entry_pb2.StateSnapshot.FromString(node.machine.snapshot())
    state.feature_level = 5
    state.next_producer_id = RESTORE_IDS  # as after a restore by 0.4.0
    node.machine.restore(state.raft_index + 1, state.SerializeToString())
    assert node.one(open_producer(), now_ms)[0].producer_id == RESTORE_IDS
    node.one(rise(6), now_ms)
    first, *later = (node.one(open_producer(), now_ms + ms)[0].producer_id for ms in (0, 0, 500, 2**45))
    assert later[:2] == [first + 1, first + 500]
    # Even a clock far in the future must not make these ids look as if another restore had followed.
    assert node.machine.producers.why_not_proposed(first) is None
    assert node.machine.producers.why_not_proposed(RESTORE_IDS - 1).reason is Reason.FENCED_PRODUCER
