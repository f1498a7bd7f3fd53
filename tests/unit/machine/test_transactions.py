"""Commands of several operations: guards, transactions, and their repeats."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumlog.node.machine.result import (
    NO_OFFSET,
    Appended,
    CommandResult,
    GuardHeld,
    LastTransaction,
    ProducerOpened,
    Refused,
    Transacted,
)
from quorumlog.proto.reason import Reason
from tests.support.commands import (
    MachineOnLog,
    append,
    create,
    delete,
    expect_end,
    expect_topic,
    machine_on_log,
    open_producer,
    together,
    transaction,
)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MachineOnLog]:
    """Topic 1 with two partitions, topic 2, and producer 1."""
    with machine_on_log(tmp_path) as made:
        made.one(create("orders", 2))
        made.one(create("bills"))
        made.one(open_producer())
        yield made


def reason(result: CommandResult) -> Reason:
    assert isinstance(result, Refused), result
    return result.reason


def ends(node: MachineOnLog) -> list[int]:
    return [partition.next_offset for topic in node.machine.topics for partition in topic.partitions]


def test_a_guard_that_holds_lets_the_append_through(node: MachineOnLog) -> None:
    assert node.one(together(expect_end(1, 0), append(1))) == (GuardHeld(), Appended(0, 1_000, 4))
    assert node.one(together(expect_topic(1), expect_end(1, 1), append(1)))[2:] == (Appended(1, 1_000, 5),)


def test_a_guard_that_fails_says_what_is_there(node: MachineOnLog) -> None:
    node.one(append(1))
    refused = node.one(together(expect_end(2, 0), expect_end(1, 0), append(1), append(2)))
    assert isinstance(refused, Refused)
    assert (refused.reason, refused.operation) == (Reason.GUARD_FAILED, 1)
    assert dict(refused.metadata) == {
        "guard": "end",
        "topic": "orders",
        "partition": "0",
        "expected": "0",
        "actual": "1",
    }
    assert ends(node) == [1, 0, 0]


def test_a_guard_on_something_that_does_not_exist_is_refused(node: MachineOnLog) -> None:
    assert reason(node.one(together(expect_topic(9), append(1)))) is Reason.UNKNOWN_TOPIC
    assert reason(node.one(together(expect_end(9, 0), append(1)))) is Reason.UNKNOWN_TOPIC
    assert reason(node.one(together(expect_end(1, 0, partition=2), append(1)))) is Reason.UNKNOWN_PARTITION


def test_a_topic_created_again_is_another_one(node: MachineOnLog) -> None:
    node.one(delete(2))
    node.one(create("bills"))
    assert reason(node.one(together(expect_topic(2), append(1)))) is Reason.UNKNOWN_TOPIC


def test_a_repeated_append_is_not_refused_by_its_own_success(node: MachineOnLog) -> None:
    command = together(expect_end(1, 0), append(1, producer=(1, 0, 0)))
    assert node.one(command) == (GuardHeld(), Appended(0, 1_000, 4))
    assert node.one(command) == (GuardHeld(), Appended(0, 1_000, 4, duplicate=True))
    later = together(expect_end(1, 0), append(1, producer=(1, 0, 1)))
    assert reason(node.one(later)) is Reason.GUARD_FAILED


def test_a_transaction_appends_everything_or_nothing(node: MachineOnLog) -> None:
    done = node.one(
        together(transaction(1), append(1, producer=(1, 0, 0)), append(2, [b"a", b"b"], producer=(1, 0, 0)))
    )
    assert done == (Transacted(1_000, 4), Appended(0, 1_000, 4), Appended(0, 1_000, 4))
    before = node.machine.snapshot()
    refused = node.one(together(transaction(2), append(1, producer=(1, 0, 1)), append(9, producer=(1, 0, 0))))
    assert reason(refused) is Reason.UNKNOWN_TOPIC
    assert ends(node) == [1, 0, 2]
    refused_state = node.machine.snapshot()
    assert len(refused_state) == len(before), "a refused transaction leaves no trace"
    assert isinstance(node.one(together(transaction(2), append(1, producer=(1, 0, 1)))), tuple)


def test_a_repeated_transaction_gets_the_first_result(node: MachineOnLog) -> None:
    command = together(expect_end(1, 0), transaction(1), append(1, producer=(1, 0, 0)), append(2))
    node.one(command)
    node.one(append(1))
    again = node.one(command)
    assert again == (
        GuardHeld(),
        Transacted(1_000, 4, duplicate=True),
        Appended(0, 1_000, 4, duplicate=True),
        Appended(NO_OFFSET, 1_000, 4, duplicate=True),
    )
    assert ends(node) == [2, 0, 1]


def test_a_repeat_has_no_offset_in_a_topic_that_was_deleted_since(node: MachineOnLog) -> None:
    command = together(transaction(1), append(2, producer=(1, 0, 0)))
    node.one(command)
    node.one(delete(2))
    assert node.one(command) == (Transacted(1_000, 4, True), Appended(NO_OFFSET, 1_000, 4, True))


def test_another_transaction_never_gets_the_result_of_a_used_number(node: MachineOnLog) -> None:
    node.one(together(transaction(1, digest=1), append(1, producer=(1, 0, 0))))
    other = node.one(together(transaction(1, digest=2), append(2, producer=(1, 0, 0))))
    assert isinstance(other, Refused)
    assert other.reason is Reason.BAD_REQUEST
    assert "was committed with different content" in other.message
    assert ends(node) == [1, 0, 0]


def test_numbers_follow_each_other_in_each_epoch(node: MachineOnLog) -> None:
    assert reason(node.one(together(transaction(2), append(1)))) is Reason.OUT_OF_SEQUENCE
    node.one(together(transaction(1), append(1)))
    skipped = node.one(together(transaction(3), append(1)))
    assert isinstance(skipped, Refused)
    assert skipped.metadata == (("expected", "2"),)
    node.one(open_producer(1))
    assert reason(node.one(together(transaction(2, producer=(1, 1)), append(1)))) is Reason.OUT_OF_SEQUENCE
    assert isinstance(node.one(together(transaction(1, producer=(1, 1)), append(1))), tuple)


def test_opening_a_producer_tells_the_outcome_and_fences_what_is_on_its_way(node: MachineOnLog) -> None:
    late = together(transaction(2, digest=9), append(1))
    node.one(together(transaction(1, digest=8), append(1)))
    last = LastTransaction(0, 1, 8, 4, 1_000)
    assert node.one(open_producer(1)) == (ProducerOpened(1, 1, last),)
    assert node.one(open_producer(1)) == (ProducerOpened(1, 2, last),), "a repeated opening hides nothing"
    assert reason(node.one(late)) is Reason.FENCED_PRODUCER
    assert ends(node) == [1, 0, 0]


def test_fencing_comes_before_the_guards(node: MachineOnLog) -> None:
    node.one(open_producer(1))
    refused = node.one(together(expect_end(1, 5), transaction(1), append(1)))
    assert isinstance(refused, Refused)
    assert (refused.reason, refused.operation) == (Reason.FENCED_PRODUCER, 1)


def test_a_name_gives_the_same_producer_to_every_process(node: MachineOnLog) -> None:
    assert node.one(open_producer(name="relay")) == (ProducerOpened(2, 0),)
    node.one(together(transaction(1, producer=(2, 0), mark=17), append(1)))
    (reopened,) = node.one(open_producer(name="relay"))
    assert reopened == ProducerOpened(2, 1, LastTransaction(0, 1, 7, 5, 1_000), mark=17)


def test_a_process_opens_its_name_again_only_while_no_other_has_it(node: MachineOnLog) -> None:
    first, second = (open_producer(name="relay", opener=number) for number in (11, 22))
    assert reason(node.one(open_producer(name="relay", opener=11, again=True))) is Reason.UNKNOWN_PRODUCER
    node.one(first)
    assert isinstance(node.one(open_producer(name="relay", opener=11, again=True)), tuple)
    node.one(second)
    assert reason(node.one(open_producer(name="relay", opener=11, again=True))) is Reason.FENCED_PRODUCER
    assert node.one(open_producer(name="relay", opener=22, again=True)) == (ProducerOpened(2, 3),)


def test_a_mark_rises_and_survives_every_epoch(node: MachineOnLog) -> None:
    node.one(open_producer(name="relay"))
    node.one(together(transaction(1, producer=(2, 0), mark=17), append(1)))
    node.one(open_producer(name="relay"))
    for mark in (16, 17):
        refused = node.one(together(transaction(1, producer=(2, 1), mark=mark), append(1)))
        assert isinstance(refused, Refused)
        assert refused.reason is Reason.ALREADY_DONE
        assert refused.metadata == (("mark", "17"),)
    assert isinstance(node.one(together(transaction(1, producer=(2, 1), mark=18), append(1))), tuple)
    assert isinstance(node.one(together(transaction(2, producer=(2, 1)), append(1))), tuple)
    (reopened,) = node.one(open_producer(name="relay"))
    assert isinstance(reopened, ProducerOpened)
    assert reopened.mark == 18, "a transaction without a mark leaves it"


def test_a_mark_needs_a_name(node: MachineOnLog) -> None:
    assert reason(node.one(together(transaction(1, mark=3), append(1)))) is Reason.BAD_REQUEST


def test_a_repeat_with_a_mark_is_a_repeat(node: MachineOnLog) -> None:
    node.one(open_producer(name="relay"))
    command = together(transaction(1, producer=(2, 0), mark=17), append(1, producer=(2, 0, 0)))
    node.one(command)
    assert node.one(command) == (Transacted(1_000, 5, True), Appended(0, 1_000, 5, True))


def test_a_name_belongs_to_the_identity_that_opened_it(node: MachineOnLog) -> None:
    node.one(open_producer(name="relay", identity="alice"))
    assert reason(node.one(open_producer(name="relay", identity="bob"))) is Reason.PERMISSION_DENIED
    assert isinstance(node.one(open_producer(name="relay", identity="alice")), tuple)
    assert isinstance(node.one(open_producer(name="relay", identity="bob", granted=True)), tuple)


@pytest.mark.parametrize(
    ("name", "producer_id", "expected"),
    [("x" * 250, 0, Reason.BAD_NAME), ("a\nb", 0, Reason.BAD_NAME), ("relay", 1, Reason.BAD_REQUEST)],
)
def test_names_that_are_refused(node: MachineOnLog, name: str, producer_id: int, expected: Reason) -> None:
    assert reason(node.one(open_producer(producer_id, name=name))) is expected


def test_transactions_and_names_are_in_the_state(tmp_path: Path) -> None:
    with machine_on_log(tmp_path, segment_entries=4) as node:
        node.one(create("orders"))
        node.one(open_producer(name="relay"))
        for number in range(1, 6):
            node.one(together(transaction(number, mark=number), append(1, producer=(1, 0, number - 1))))
        state = node.machine.snapshot()
    with machine_on_log(tmp_path, segment_entries=4) as again:
        assert again.machine.snapshot() == state
        repeated = again.one(together(transaction(5, mark=5), append(1, producer=(1, 0, 4))))
        assert repeated == (Transacted(1_000, 7, True), Appended(4, 1_000, 7, True))
