"""Idempotent producing: next batches, repeats, refusals, and forgotten producers."""

from __future__ import annotations

import pytest

from quorumlog.node.machine.part import Parts
from quorumlog.node.machine.producer import producers as producers_module
from quorumlog.node.machine.producer.ids import ProducerIds
from quorumlog.node.machine.producer.producer import Producer, Sequenced, Stream
from quorumlog.node.machine.producer.producers import MAX_EPOCH, MAX_SEQUENCE, Producers
from quorumlog.node.machine.result import Appended, Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason

KEY = (7, 0)


def opened(producers: Producers, producer_id: int = 0, **fields: str) -> Producer:
    """Open a producer: a new one, or another epoch."""
    opening = entry_pb2.OpenProducer(producer_id=producer_id, **fields)
    found = producers.check_opening(opening)
    assert not isinstance(found, Refused)
    return producers.open(opening, found, 1_000)


class Side:
    """A partition that gives offsets, and remembers the appended batches."""

    def __init__(self) -> None:
        self.producers = Producers(Parts([]))
        self.next_offset = 0

    def append(
        self,
        producer_id: int,
        sequence: int,
        count: int = 1,
        epoch: int = 0,
        key: tuple[int, int] = KEY,
    ) -> Appended | Refused:
        append = Sequenced(producer_id, epoch, sequence, count, key)
        checked = self.producers.check_append(append, {})
        if checked is not None:
            return checked
        appended = Appended(self.next_offset, 1_000 + self.next_offset, 10 + self.next_offset)
        self.next_offset += count
        self.producers.record_append(append, appended)
        self.producers.end_command()
        return appended

    def offset(self, *arguments: int, **named: int) -> int:
        appended = self.append(*arguments, **named)
        assert isinstance(appended, Appended)
        return appended.base_offset

    def reason(self, *arguments: int, **named: int) -> Reason:
        refused = self.append(*arguments, **named)
        assert isinstance(refused, Refused)
        return refused.reason


@pytest.fixture
def side() -> Side:
    made = Side()
    opened(made.producers, 0)
    return made


def test_sequences_go_on_where_the_last_batch_ended(side: Side) -> None:
    assert [side.offset(1, 0, 3), side.offset(1, 3, 2), side.offset(1, 5)] == [0, 3, 5]


def test_a_repeat_gets_the_first_result(side: Side) -> None:
    first = side.append(1, 0, 3)
    side.append(1, 3)
    repeated = side.append(1, 0, 3)
    assert isinstance(first, Appended)
    assert repeated == Appended(first.base_offset, first.time_ms, first.raft_index, duplicate=True)
    assert side.next_offset == 4


def test_a_repeat_of_another_length_is_none(side: Side) -> None:
    side.append(1, 0, 3)
    assert side.reason(1, 0, 2) is Reason.OUT_OF_SEQUENCE


def test_only_the_last_five_batches_are_remembered(side: Side) -> None:
    for sequence in range(7):
        side.append(1, sequence)
    assert side.reason(1, 1) is Reason.OUT_OF_SEQUENCE
    assert side.offset(1, 2) == 2
    assert side.offset(1, 6) == 6


def test_a_gap_is_refused_with_the_expected_sequence(side: Side) -> None:
    side.append(1, 0, 3)
    refused = side.append(1, 4)
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.OUT_OF_SEQUENCE
    assert refused.metadata == (("expected", "3"),)


def test_each_partition_has_a_sequence_of_its_own(side: Side) -> None:
    assert isinstance(side.append(1, 0, key=(7, 0)), Appended)
    assert isinstance(side.append(1, 0, key=(7, 1)), Appended)


def test_a_new_epoch_fences_the_old_one_and_begins_at_zero(side: Side) -> None:
    side.append(1, 0, 3)
    assert opened(side.producers, 1).epoch == 1
    assert side.reason(1, 3, epoch=0) is Reason.FENCED_PRODUCER
    assert side.reason(1, 0, 3, epoch=0) is Reason.FENCED_PRODUCER
    assert side.reason(1, 3, epoch=1) is Reason.OUT_OF_SEQUENCE
    assert side.offset(1, 0, 3, epoch=1) == 3
    repeated = side.append(1, 0, 3, epoch=1)
    assert isinstance(repeated, Appended)
    assert (repeated.base_offset, repeated.duplicate) == (3, True)


def test_an_epoch_that_was_never_given_is_refused(side: Side) -> None:
    assert side.reason(1, 0, epoch=1) is Reason.UNKNOWN_PRODUCER


def test_an_unknown_producer_is_refused(side: Side) -> None:
    assert side.reason(2, 0) is Reason.UNKNOWN_PRODUCER
    refused = side.producers.check_opening(entry_pb2.OpenProducer(producer_id=2))
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.UNKNOWN_PRODUCER


def saved(producers: Producers) -> entry_pb2.StateSnapshot:
    """What a snapshot holds of them."""
    snapshot = entry_pb2.StateSnapshot()
    for fragment in producers.save()(snapshot):
        snapshot.MergeFromString(fragment)
    return snapshot


def test_a_sequence_does_not_wrap(side: Side) -> None:
    stream = Stream(1, next_sequence=MAX_SEQUENCE - 1)
    opened(side.producers, 1).streams[KEY] = stream
    side.producers._stream_count += 1
    assert side.reason(1, MAX_SEQUENCE - 1, 2, epoch=1) is Reason.BAD_BATCH
    assert isinstance(side.append(1, MAX_SEQUENCE - 1, 1, epoch=1), Appended)


def test_epochs_do_not_wrap(side: Side) -> None:
    opened(side.producers, 1).epoch = MAX_EPOCH
    refused = side.producers.check_opening(entry_pb2.OpenProducer(producer_id=1))
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.BAD_REQUEST


def test_appends_of_one_command_follow_each_other() -> None:
    producers = Producers(Parts([]))
    opened(producers, 0)
    staged: producers_module.Staged = {}
    assert producers.check_append(Sequenced(1, 0, 0, 2, KEY), staged) is None
    assert producers.check_append(Sequenced(1, 0, 2, 1, KEY), staged) is None
    refused = producers.check_append(Sequenced(1, 0, 0, 2, KEY), staged)
    assert isinstance(refused, Refused)


def test_the_least_recently_used_producer_is_forgotten(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_PRODUCERS", 3)
    for _ in range(2):
        opened(side.producers, 0)
    side.append(1, 0)  # 2 is now the least recently used
    opened(side.producers, 0)
    side.producers.end_command()
    assert side.reason(2, 0) is Reason.UNKNOWN_PRODUCER
    assert side.offset(1, 1) == 1


def test_streams_are_bounded_in_all_and_per_producer(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_STREAMS", 3)
    monkeypatch.setattr(producers_module, "MAX_STREAMS_PER_PRODUCER", 2)
    opened(side.producers, 0)
    for partition in range(2):
        side.append(1, 0, key=(7, partition))
    refused = side.append(1, 0, key=(7, 2))
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.BAD_REQUEST
    for partition in range(2):
        side.append(2, 0, key=(7, partition))
    assert side.reason(1, 1) is Reason.UNKNOWN_PRODUCER
    assert isinstance(side.append(2, 1, key=(7, 0)), Appended)


def test_a_deleted_topic_s_streams_are_forgotten(side: Side) -> None:
    side.append(1, 0, key=(7, 0))
    side.append(1, 0, key=(8, 0))
    saved(side.producers)
    side.producers.forget_topic(7, None)  # type: ignore[arg-type]  # it needs no context
    snapshot = saved(side.producers)
    assert [stream.topic_id for stream in snapshot.producers[0].streams] == [8]


def test_a_snapshot_restores_everything_order_of_use_included(side: Side) -> None:
    opened(side.producers, 0)
    side.append(2, 0, 5)
    side.append(1, 0, 1, key=(9, 3))
    snapshot = saved(side.producers)
    parts = Parts([])
    parts[ProducerIds].next = 3
    restored = Producers(parts)
    restored.load(snapshot)()
    assert saved(restored) == snapshot
    assert [each.producer_id for each in snapshot.producers] == [2, 1]
    repeated = restored.check_append(Sequenced(2, 0, 0, 5, KEY), {})
    assert isinstance(repeated, Appended)
    assert repeated.duplicate


def test_more_producers_than_the_invariants_recount_get_ids_of_their_own():
    producers = Producers(Parts([]))
    for _ in range(102):
        opened(producers)
    assert [producer.producer_id for producer in producers] == list(range(1, 103))
