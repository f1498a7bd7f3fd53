"""Consumer groups against a real node: who gets what, what counts as done, what operators can do."""

# ruff: noqa: PT012 - it is the end of a block that raises

from __future__ import annotations

import asyncio
import gc
import re
import threading
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import (
    GroupFenced,
    GroupNotEmpty,
    InvalidRequest,
    TopicPartition,
    Unavailable,
    UnknownGroup,
    UnknownOption,
    UnknownTopic,
    WrongType,
)
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.group import membership
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.node.service.group import manager
from tests.support.waiting import UNIT_S, eventually, until

ONE = TopicPartition("one", 0)
IMPATIENT = {"session_timeout_ms": 1_000, "commit_interval_ms": 20}


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    """Topic "orders" has four partitions with ten records each, "one" has ten in one."""
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("orders", partitions=4)
        await opened.create_topic("one")
        async with opened.producer() as producer:
            for number in range(40):
                await producer.submit("orders", b"%d" % number, partition=number % 4)
            for number in range(10):
                await producer.submit("one", b"%d" % number)
        yield opened


async def take(consumer: AsyncConsumer[Any, Any], count: int) -> list[bytes]:
    """Return the values of the next records; the last one is still in hand."""
    async with asyncio.timeout(20 * UNIT_S):
        return [(await consumer.getone()).value for _ in range(count)]


def numbers(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


async def test_a_group_goes_on_where_its_last_consumer_was(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        assert await take(consumer, 4) == numbers(4)
        await consumer.commit()
    async with log.consumer("one", group="billing") as consumer:
        assert await consumer.committed(ONE) == {ONE: 4}
        assert await consumer.committed(("orders", 1)) == {("orders", 1): None}
        assert await take(consumer, 6) == numbers(10)[4:]
    async with log.consumer("one", group="another") as consumer:
        assert await take(consumer, 1) == numbers(1)


async def test_a_record_that_was_in_flight_at_an_error_is_not_done(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(ZeroDivisionError):
        async with log.consumer("one", group="billing") as consumer:
            async for record in consumer:
                _ = 1 // (record.offset - 3)
    async with log.consumer("one", group="billing") as consumer:
        assert await take(consumer, 1) == [b"3"]


async def test_two_consumers_share_the_partitions_and_each_record_comes_once(log: AsyncEmbeddedLog) -> None:
    got: Counter[bytes] = Counter()

    async def work(name: str) -> None:
        async with log.consumer("orders", group="billing", instance_id=name) as consumer:
            async for record in consumer:
                got[record.value] += 1
                await asyncio.sleep(0.002)  # the other one joins in the middle

    workers = [asyncio.create_task(work("a"))]
    await until(lambda: len(got) > 3, "the first consumer reads")
    workers.append(asyncio.create_task(work("b")))
    await until(lambda: len(got) == 40, "all records came")
    async with asyncio.timeout(20 * UNIT_S):
        while True:
            group = await log.describe_group("billing")
            if Counter(Counter(partition.member_id for partition in group.partitions).values()) == {2: 2}:
                break
    for worker in workers:
        worker.cancel()
    await asyncio.gather(*workers, return_exceptions=True)
    assert set(got.values()) == {1}


async def test_callbacks_name_the_partitions(log: AsyncEmbeddedLog) -> None:
    told: list[tuple[str, list[TopicPartition]]] = []

    async def revoked(partitions: list[TopicPartition]) -> None:
        told.append(("revoked", partitions))

    first = log.consumer(
        "orders",
        group="billing",
        on_assigned=lambda partitions: told.append(("assigned", partitions)),
        on_revoked=revoked,
    )
    async with first:
        await until(lambda: told, "the partitions came")
        assert told.pop() == ("assigned", [TopicPartition("orders", number) for number in range(4)])
        async with log.consumer("orders", group="billing") as second:
            await until(lambda: told, "two are asked back")
            ((kind, moved),) = told
            assert (kind, len(moved)) == ("revoked", 2)
            await until(lambda: len(second._core.cursors) == 2, "the second one reads them")
            assert set(await second.assignment()) == set(moved)


async def test_a_callback_that_fails_ends_nothing(
    log: AsyncEmbeddedLog, caplog: pytest.LogCaptureFixture
) -> None:
    def assigned(_: list[TopicPartition]) -> None:
        raise RuntimeError("mine")

    async with log.consumer("one", group="billing", on_assigned=assigned) as consumer:
        assert await take(consumer, 1) == numbers(1)
    assert "a rebalance callback of group" in caplog.text


async def test_with_manual_commits_only_those_count(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="manual", **IMPATIENT) as consumer:
        await take(consumer, 5)
        await consumer.commit({("one", 0): 2})
        assert await consumer.committed() == {ONE: 2}
        await take(consumer, 1)
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        assert await take(consumer, 2) == [b"2", b"3"]
        await consumer.commit()
    assert (await log.describe_group("billing")).offsets == {ONE: 4}


async def test_kafkas_names_work(log: AsyncEmbeddedLog) -> None:
    config = {"group.id": "billing", "enable.auto.commit": "false", "auto.offset.reset": "earliest"}
    async with log.consumer("one", config=config) as consumer:
        await take(consumer, 5)
    assert (await log.describe_group("billing")).offsets == {ONE: 0}


@pytest.mark.slow
async def test_records_that_count_before_never_come_twice(log: AsyncEmbeddedLog) -> None:
    consumer = log.consumer("one", group="billing", commit="before", **IMPATIENT)
    first = await take(consumer, 1)
    assert (await log.describe_group("billing")).offsets == {ONE: 10}, "the others wait beside it"
    for task in consumer._membership._tasks:  # as if its process were killed
        task.cancel()
    async with log.consumer("one", group="billing", commit="before") as other, log.producer() as producer:
        await producer.send("one", b"new")
        assert (first, await take(other, 1)) == ([b"0"], [b"new"])


async def test_what_was_counted_before_and_not_given_out_is_left_to_others(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="before") as consumer:
        await take(consumer, 3)
    assert (await log.describe_group("billing")).offsets == {ONE: 3}


async def test_without_an_answer_to_the_commit_nothing_is_given_out(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="before") as consumer:
        await until(lambda: consumer._core._buffer, "something has arrived")
        membership = consumer._membership
        assert membership is not None
        open_, membership._stream._open = membership._stream._open, None
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await consumer.getmany(timeout_ms=0)
        membership._stream._open = open_
        assert [record.value for record in await consumer.getmany(timeout_ms=5_000)] == numbers(10)


async def test_a_commit_waits_for_the_next_stream(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        await take(consumer, 4)
        membership = consumer._membership
        assert membership is not None
        membership._stream.abort()
        await until(lambda: not membership._stream.is_open, "the stream has ended")
        await consumer.commit()
        assert (await log.describe_group("billing")).offsets == {ONE: 4}


async def test_a_commit_stops_waiting_for_a_stream_when_its_consumer_closes(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        await take(consumer, 4)
        commit = asyncio.create_task(consumer._group.commit({ONE: 4}))
        await consumer._group._committing.acquire()  # as an earlier commit would
        await asyncio.sleep(0)
        committing = consumer._group._committing
    committing.release()
    with pytest.raises(quorumlog.client.ClientClosed) as raised:
        await commit
    assert not raised.value.outcome_unknown


async def test_a_commit_that_is_tried_again_does_not_undo_a_seek(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        await take(consumer, 4)
        membership = consumer._membership
        assert membership is not None
        open_, membership._stream._open = membership._stream._open, None
        commit = asyncio.create_task(consumer.commit())
        await log.seek_group("billing", {ONE: 1})
        await until(lambda: consumer._group._committed[ONE] == 1, "it has heard of the seek")
        membership._stream._open = open_
        with pytest.raises(GroupFenced):
            await commit
        assert (await log.describe_group("billing")).offsets == {ONE: 1}


async def test_a_commit_gives_up_in_the_end(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        await take(consumer, 4)
        membership = consumer._membership
        assert membership is not None
        connection = consumer._group._connection
        connection.options = replace(connection.options, request_timeout_ms=200)
        open_, membership._stream._open = membership._stream._open, None
        with pytest.raises(Unavailable, match="not connected to the leader"):
            await consumer.commit()
        membership._stream._open = open_


async def test_who_leaves_while_the_leader_changes_gives_back(log: AsyncEmbeddedLog) -> None:
    consumer = log.consumer("one", group="billing")
    await take(consumer, 5)
    membership = consumer._membership
    assert membership is not None
    membership._stream.abort()
    await until(lambda: not membership._stream.is_open, "the stream has ended")
    await consumer.__aexit__(None, None, None)
    described = await log.describe_group("billing")
    assert (described.offsets, described.members) == ({ONE: 4}, ())


async def test_a_partition_of_another_consumer_cannot_be_committed(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        await take(consumer, 1)
        with pytest.raises(GroupFenced, match="orders/0 is not assigned to this consumer"):
            await consumer.commit({("orders", 0): 2})
        with pytest.raises(GroupFenced, match=r"the partition is assigned to"):
            await log.commit_offsets("billing", {ONE: 3})


async def test_what_is_done_is_committed_meanwhile(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", **IMPATIENT) as consumer:
        await take(consumer, 4)
        await until(lambda: consumer._group._committed[ONE] == 3, "three are done, one is in hand")
        assert (await log.describe_group("billing")).offsets == {ONE: 3}


@pytest.mark.long
async def test_a_consumer_that_vanishes_loses_its_partitions(log: AsyncEmbeddedLog) -> None:
    lost = log.consumer("one", group="billing", **IMPATIENT)
    await lost.start()
    await take(lost, 3)
    await until(lambda: lost._group._committed[ONE] == 2, "two are done")
    for task in lost._membership._tasks:  # as if its process were killed
        task.cancel()
    async with log.consumer("one", group="billing") as consumer:
        assert await take(consumer, 1) == [b"2"]
    events = [(event.kind, event.reason) for event in (await log.describe_group("billing")).events]
    assert any(kind == "left" and "session timed out" in why for kind, why in events)


async def test_a_second_process_with_the_same_instance_id_replaces_the_first(log: AsyncEmbeddedLog) -> None:
    first = log.consumer("one", group="billing", instance_id="w1")
    await first.start()
    await take(first, 2)
    async with log.consumer("one", group="billing", instance_id="w1") as second:
        assert await take(second, 1) == numbers(1)
        with pytest.raises(GroupFenced, match="with the same instance id 'w1'"):
            await take(first, 10)
    await first.close()


async def test_a_static_consumer_keeps_its_partitions_while_it_restarts(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("orders", group="billing", instance_id="w1"):
        async with log.consumer("orders", group="billing", instance_id="w2") as second:
            await until(lambda: len(second._core.cursors) == 2, "they share")
            before = set(await second.assignment())
        group = await log.describe_group("billing")
        assert len(group.members) == 2
        async with log.consumer("orders", group="billing", instance_id="w2") as second:
            await until(lambda: len(second._core.cursors) == 2, "it has them again")
            assert set(await second.assignment()) == before


async def test_a_seek_moves_the_whole_group_and_no_late_commit_undoes_it(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        await take(consumer, 8)
        await consumer.seek("one", 0, 2)
        assert (await log.describe_group("billing")).offsets == {ONE: 2}
        assert await take(consumer, 2) == [b"2", b"3"]
    assert (await log.describe_group("billing")).offsets == {ONE: 3}


async def test_a_seek_that_is_refused_changes_nothing(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        await take(consumer, 4)
        with pytest.raises(InvalidRequest, match="offset: at most 10"):
            await consumer.seek("one", 0, 1_000)
        assert await consumer.position("one", 0) == 4
        assert await take(consumer, 1) == [b"4"]


async def test_a_program_chooses_where_to_begin_when_partitions_come(log: AsyncEmbeddedLog) -> None:
    """As with offsets that it keeps in a database of its own."""

    async def assigned(partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            await consumer.seek(*partition, 7)

    consumer = log.consumer("one", group="billing", on_assigned=assigned)
    async with consumer:
        assert await take(consumer, 1) == [b"7"]


async def test_a_partition_stays_paused_when_the_group_is_moved(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        await take(consumer, 3)
        await consumer.pause(ONE)
        await log.seek_group("billing", "earliest")
        await until(lambda: consumer._core.position(ONE) == 0, "the consumer has heard of it")
        assert await consumer.getmany(timeout_ms=100) == []
        await consumer.resume(ONE)
        assert await take(consumer, 1) == numbers(1)


async def test_the_fence_rises_with_each_owner_and_seek(log: AsyncEmbeddedLog) -> None:
    fences = []
    for _ in range(2):
        async with log.consumer("one", group="billing") as consumer:
            fences.append((await consumer.getone()).fence)
            await log.seek_group("billing", "earliest")
            await until(lambda: consumer._core.position(ONE) == 0, "the consumer has heard of it")
            fences.append((await consumer.getone()).fence)
    assert fences == sorted(set(fences))
    assert (await anext(log.consumer("one"))).fence == 0


async def test_a_commit_in_on_revoked_counts(log: AsyncEmbeddedLog) -> None:
    """Partitions that are given back are still this consumer's then."""
    moved: list[TopicPartition] = []

    async def revoked(partitions: list[TopicPartition]) -> None:
        await consumer.commit()
        moved.extend(partitions)

    consumer = log.consumer("orders", group="billing", commit="manual", on_revoked=revoked)
    async with consumer:
        await take(consumer, 40)
        assert await consumer.getmany(timeout_ms=0) == []  # it is done with the last one
        async with log.consumer("orders", group="billing") as second:
            await until(lambda: len(second._core.cursors) == 2, "the second one has its share")
            offsets = (await log.describe_group("billing")).offsets
            assert [offsets[partition] for partition in moved] == [10, 10]


async def test_a_start_that_fails_can_be_repeated(log: AsyncEmbeddedLog) -> None:
    consumer = log.consumer("later", group="billing")
    with pytest.raises(UnknownTopic):
        await consumer.start()
    tasks = len(asyncio.all_tasks())
    with pytest.raises(UnknownTopic):
        await consumer.getone()
    assert len(asyncio.all_tasks()) == tasks
    await log.create_topic("later")
    async with log.producer() as producer:
        await producer.send("later", b"x")
    assert await take(consumer, 1) == [b"x"]
    await consumer.close()


async def test_a_start_that_is_cancelled_can_be_repeated(log: AsyncEmbeddedLog) -> None:
    for turns in range(12):
        consumer = log.consumer("one", group=f"g{turns}")
        starting = asyncio.create_task(consumer.start())
        for _ in range(turns):
            await asyncio.sleep(0)
        starting.cancel()
        await asyncio.gather(starting, return_exceptions=True)
        assert await take(consumer, 10) == numbers(10)
        await consumer.close()


async def test_a_program_that_never_waits_lets_heartbeats_go_out(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorumlog.client.consumer.group.membership._TURN_S", 0.0)
    turns = 0

    async def count() -> None:
        nonlocal turns
        while True:
            await asyncio.sleep(0)
            turns += 1

    async with log.consumer("orders", group="billing") as consumer:
        await take(consumer, 1)
        counting = asyncio.create_task(count())
        before = turns
        for _ in range(8):
            await consumer.getone()
        assert turns >= before + 6
        counting.cancel()


async def test_an_operator_moves_a_group_that_reads(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        await take(consumer, 10)
        assert await log.seek_group("billing", -3) == {ONE: 7}  # it reads nothing ahead now
        assert await take(consumer, 1) == [b"7"]
        assert await log.seek_group("billing", {ONE: 1}) == {ONE: 1}
        await until(lambda: consumer._core.position(ONE) == 1, "the consumer has heard of it")
        assert await take(consumer, 1) == [b"1"]


async def test_records_that_come_later_are_read(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", start="latest") as consumer, log.producer() as producer:
        await consumer.assignment()
        await producer.send("one", b"new")
        assert await take(consumer, 1) == [b"new"]


async def test_a_topic_that_is_made_anew_is_read_from_its_first_record(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer, log.producer() as producer:
        await take(consumer, 5)
        await log.delete_topic("one")
        await log.create_topic("one")
        await producer.send("one", b"new")
        assert b"new" in await take(consumer, 1)


async def test_a_pattern_stands_for_topics_that_come_later(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("o*", group="billing") as consumer, log.producer() as producer:
        assert len(await take(consumer, 50)) == 50
        await log.create_topic("other")
        await producer.send("other", b"later")
        assert await take(consumer, 1) == [b"later"]


async def test_a_topic_must_exist(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(UnknownTopic):
        async with log.consumer("nowhere", group="billing"):
            pass
    assert await log.list_groups() == []


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"end": "latest"}, "cannot be combined with end"),
        ({"partitions": [0]}, "cannot be combined with end"),
        ({"start": 17}, "with a group, expected"),
        ({"commit": "never"}, "commit: expected"),
        ({"session_timeout_ms": 5}, "session_timeout_ms"),
    ],
)
async def test_options_that_make_no_sense(
    log: AsyncEmbeddedLog, options: dict[str, Any], problem: str
) -> None:
    with pytest.raises(UnknownOption, match=problem):
        log.consumer("one", group="billing", **options)


async def test_without_a_group_there_is_nothing_to_commit(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one") as consumer:
        with pytest.raises(UnknownOption, match="group='billing'"):
            await consumer.commit()
    async with log.consumer("one", group="billing") as consumer:
        with pytest.raises(UnknownOption, match="assigns the partitions itself"):
            await consumer.assign([ONE])


async def test_misplaced_arguments_are_explained(
    log: AsyncEmbeddedLog, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(UnknownOption, match="set it on the client"):
        log.consumer("one", client_id="billing")  # type: ignore[call-arg]
    log.consumer("one", commit="manual")
    assert "commit='manual' has no effect without a group" in caplog.text
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        with pytest.raises(WrongType, match=r"expected \{\(topic, partition\): next offset\}.*got Record"):
            await consumer.commit(await consumer.getone())  # type: ignore[arg-type]


async def test_operators_see_and_change_groups(log: AsyncEmbeddedLog) -> None:
    assert await log.list_groups() == []
    with pytest.raises(UnknownGroup):
        await log.describe_group("billing")
    await log.commit_offsets("billing", {("one", 0): 4})
    (summary,) = await log.list_groups()
    assert (summary.name, summary.members, summary.lag) == ("billing", 0, 6)
    async with log.consumer("one", group="billing", instance_id="w1") as consumer:
        assert await take(consumer, 1) == [b"4"]
        group = await log.describe_group("billing")
        assert [member.name for member in group.members] == ["w1"]
        assert (group.lag, group.start, group.assignor) == (6, "earliest", "sticky")
        assert group.events[-1].kind == "assigned"
        assert (group.events[-1].topic, group.events[-1].member) == ("one", "w1")
        with pytest.raises(GroupNotEmpty, match="1 members"):
            await log.delete_group("billing")
    await log.configure_group("billing", start="latest", assignor="range")
    group = await log.describe_group("billing")
    assert (group.start, group.assignor) == ("latest", "range")
    assert group.expires_after_ms is None
    await log.configure_group("billing", expires_after_ms=0)
    group = await log.describe_group("billing")
    assert (group.assignor, group.expires_after_ms) == ("range", 0)
    await log.configure_group("billing", expires_after_ms="default")
    assert (await log.describe_group("billing")).expires_after_ms is None
    with pytest.raises(UnknownOption, match="assignor"):
        await log.configure_group("billing", assignor="best")  # type: ignore[arg-type]


def test_the_same_without_asyncio(tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("one")
        with log.producer() as producer:
            for value in numbers(10):
                producer.submit("one", value)
        with log.consumer("one", group="billing") as consumer:
            for record in consumer:
                if record.offset == 6:
                    consumer.commit()  # it has done seven
                    break
        assert log.describe_group("billing").offsets == {ONE: 7}
        with pytest.raises(ZeroDivisionError), log.consumer("one", group="billing") as consumer:
            for record in consumer:
                _ = 1 // (record.offset - 8)
        assert log.describe_group("billing").offsets == {ONE: 8}
        with log.consumer("one", group="billing") as consumer:
            assert [record.value for record in consumer.getmany(timeout_ms=5_000)] == [b"8", b"9"]
            consumer.commit()
            assert consumer.committed() == {ONE: 10}


@pytest.mark.slow
def test_a_record_that_failed_is_not_done_however_the_consumer_ends(tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("one")
        with log.producer() as producer:
            for value in numbers(10):
                producer.submit("one", value)

        def let_go(group: str) -> None:
            for record in log.consumer("one", group=group):
                _ = 1 // (record.offset - 3)

        def closed(group: str) -> None:
            consumer = log.consumer("one", group=group)
            try:
                for record in consumer:
                    _ = 1 // (record.offset - 3)
            finally:
                consumer.close()

        for ending in (let_go, closed):
            with pytest.raises(ZeroDivisionError):
                ending(ending.__name__)
            gc.collect()
            eventually(
                lambda name=ending.__name__: not log.describe_group(name).members, "the consumer has left"
            )
            assert log.describe_group(ending.__name__).offsets == {ONE: 3}


@pytest.mark.long
def test_a_slow_program_keeps_its_partitions(tmp_path: Path) -> None:
    """Heartbeats do not wait for the program's thread."""
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("one")
        with log.producer() as producer:
            producer.send("one", b"0")
        others: list[str] = []
        with log.consumer("one", group="billing", session_timeout_ms=1_000) as consumer:
            next(consumer)
            ended = threading.Event()
            ended.wait(2.0)  # longer than a session without heartbeats
            others += [event.kind for event in log.describe_group("billing").events]
            consumer.commit()
        assert "left" not in others
        eventually(lambda: log.describe_group("billing").offsets == {ONE: 1}, "the record counts")


@pytest.mark.long
async def test_a_program_that_asks_for_nothing_loses_its_partitions_if_the_group_says_so(
    log: AsyncEmbeddedLog,
) -> None:
    lost: list[TopicPartition] = []
    async with (
        log.consumer("one", group="billing", on_lost=lost.extend, **IMPATIENT) as slow,
        log.consumer("one", group="billing", **IMPATIENT) as other,
    ):
        await take(slow, 1)
        await log.configure_group("billing", stall_ms=500)
        assert (await log.describe_group("billing")).stall_ms == 500
        assert await take(other, 10) == [b"%d" % number for number in range(10)], (
            "it waits, and does not stall"
        )
        assert lost == [ONE]
        waiting = asyncio.create_task(slow.getmany(timeout_ms=60_000))
        await other.commit()
        await other.__aexit__(None, None, None)
        async with log.producer() as producer:
            await producer.send("one", b"new")
        assert [record.value for record in await waiting] == [b"new"]


async def test_topics_that_match_a_regular_expression_come_and_go(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(membership, "_LOOK_FOR_TOPICS_S", 0.02)
    async with (
        log.consumer(re.compile("jobs-[0-9]+"), group="workers") as consumer,
        log.producer() as producer,
    ):
        assert await consumer.getmany(timeout_ms=0) == []  # there is none yet
        for name in ("jobs-1", "jobs-x", "old-jobs-1", "jobs-2"):
            await log.create_topic(name)
            await producer.send(name, name.encode())
        taken = set()
        while taken != {b"jobs-1", b"jobs-2"}:
            taken.add((await consumer.getone()).value)
            await consumer.commit()  # new topics do not disturb it
        await log.delete_topic("jobs-1")
        await log.create_topic("jobs-3")
        await producer.send("jobs-3", b"jobs-3")
        assert await take(consumer, 1) == [b"jobs-3"]
        assert sorted(await consumer.assignment()) == [("jobs-2", 0), ("jobs-3", 0)]


async def test_a_regular_expression_is_for_groups_and_for_text(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(UnknownOption, match="requires a consumer group"):
        log.consumer(re.compile("orders"))
    with pytest.raises(WrongType, match="a str pattern"):
        log.consumer(re.compile(b"orders"), group="workers")  # type: ignore[arg-type]


@pytest.fixture
def quick_expiry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Name it before `log`: a leader reads it when it begins."""
    monkeypatch.setattr(manager, "_EXPIRY_S", 0.02)


@pytest.mark.slow
async def test_a_group_that_no_one_uses_is_deleted(quick_expiry: None, log: AsyncEmbeddedLog) -> None:
    await log.commit_offsets("kept", {ONE: 4})
    await log.commit_offsets("billing", {ONE: 4})
    await log.configure_group("billing", expires_after_ms=1)
    while [group.name for group in await log.list_groups()] != ["kept"]:  # noqa: ASYNC110
        await asyncio.sleep(0.05)


@pytest.mark.long
async def test_quotas(log: AsyncEmbeddedLog, caplog: pytest.LogCaptureFixture) -> None:
    await log.set_quota("embedded", produce_bytes_per_s=50_000)
    await log.set_quota("billing-*", consume_bytes_per_s=1)
    assert [each.clients for each in await log.list_quotas()] == ["billing-*", "embedded"]
    began_s = asyncio.get_running_loop().time()
    async with log.producer() as producer:
        for _ in range(3):
            await producer.send("one", bytes(50_000))
    assert asyncio.get_running_loop().time() >= began_s + 0.9, "a second is free, the third record waits"
    assert "throttled by a quota" in caplog.text
    await log.set_quota("embedded")
    assert len(await log.list_quotas()) == 1


async def test_how_long_records_wait(log: AsyncEmbeddedLog) -> None:
    await log.commit_offsets("billing", {ONE: 4})
    async with log.consumer("one", start=4) as consumer:
        appended_ms = (await consumer.getone()).append_time_ms
    (partition,) = (await log.describe_group("billing")).partitions
    assert partition.waiting_since_ms == appended_ms
    await log.commit_offsets("billing", {ONE: 10})
    (partition,) = (await log.describe_group("billing")).partitions
    assert partition.waiting_since_ms == 0


async def test_a_consumer_subscribes_later_and_to_others(log: AsyncEmbeddedLog) -> None:
    consumer = log.consumer(group="billing", **IMPATIENT)
    with pytest.raises(UnknownOption, match="requires at least one topic"):
        await consumer.getone()
    await consumer.subscribe(["one"])
    assert (await consumer.getone()).topic == "one"
    await consumer.subscribe(re.compile("ord.*"))
    while (await consumer.getone()).topic != "orders":
        pass
    await until(lambda: len(consumer._core.cursors) == 4, "it has only the partitions of the other topic")
    await consumer.close()
    plain = log.consumer()
    await plain.subscribe("one")
    assert (await plain.getone()).topic == "one"
    await plain.subscribe(["orders"])
    assert {each.topic for each in await plain.assignment()} == {"orders"}
    with pytest.raises(UnknownTopic):
        await plain.subscribe("none")
    assert {each.topic for each in await plain.assignment()} == {"orders"}


async def test_a_new_group_starts_at_a_time(log):
    await log.create_topic("timed")
    async with log.producer() as producer:
        times_ms = []
        while len(set(times_ms)) < 2:
            await producer.send("timed", b"value")
            times_ms.append((await log.measure_topic("timed"))[0].last_append_time_ms)
    start = datetime.fromtimestamp((times_ms[-1] + 0.25) / 1000, UTC)  # clear of rounding errors
    async with log.consumer("timed", group="late", start=start) as consumer:
        assert (await consumer.getone()).offset == len(times_ms) - 1
