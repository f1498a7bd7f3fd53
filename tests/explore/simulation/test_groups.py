"""Scripts with consumers of a group: what random runs see rarely, played on purpose."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import pytest

from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.group.reading import GroupReading
from quorumlog.node.machine.group.group import Group
from quorumlog.proto.token import NO_TOKEN
from tests.explore.simulation.node import Node
from tests.explore.simulation.program import Program
from tests.explore.simulation.run import TOPIC
from tests.support.raft.play import Play

GROUP = "workers"


class Worker:
    """A process that reads for the group, and notes which offsets it was given."""

    def __init__(self, play: Play, name: str, **options: Any) -> None:
        self.program = Program(play.cluster, name)
        self._history = play.cluster.history.groups[GROUP]
        self.offsets: list[int] = []
        self.error: Exception | None = None
        self.consumer: AsyncConsumer[bytes, bytes] = self.program.client.consumer(
            TOPIC, **{"group": GROUP, "session_timeout_ms": 4_000, "commit_interval_ms": 300, **options}
        )
        self.work = self.program.loop.spawn(self._work())

    async def _work(self) -> None:
        try:
            async for record in self.consumer:
                self.offsets.append(record.offset)
                self._history.processed(record.topic, record.partition, record.offset)
        except Exception as error:  # noqa: BLE001 - the test looks at it
            self.error = error

    def close(self) -> Any:
        """Leave in order."""
        return self.program.loop.spawn(self.consumer.close())


def group_on(node: Node) -> Group:
    """Return the group as a node has it."""
    group = node.machine.groups.named(GROUP)
    assert group is not None
    return group


@pytest.mark.slow
def test_a_consumer_waits_for_a_replica_that_lags() -> None:
    """G10: its first offset is one that the replica does not have yet."""
    play = Play()
    slow = play.others(play.leader)[0]
    first = Worker(play, "first", from_node="leader")
    play.cluster.run(1.0)
    second = Worker(play, "second", from_node=f"{slow.name}:9650")
    play.cluster.run(1.0)
    play.cluster.isolate(slow.name)
    play.send(5)
    play.cluster.run_until(lambda: len(first.offsets) == 5)
    play.cluster.run_until(first.close().done)
    play.cluster.run(3.0)
    assert (second.offsets, second.error) == ([], None)
    play.cluster.heal()
    play.send()
    play.cluster.run_until(lambda: second.offsets == [5])
    play.end()


@pytest.mark.slow
def test_without_the_token_of_the_grant_that_consumer_fails() -> None:
    """Taken away, it is noticed."""
    real = GroupReading.add
    with (
        patch.object(GroupReading, "add", lambda self, given, _, group: real(self, given, NO_TOKEN, group)),
        pytest.raises(AssertionError, match="OffsetOutOfRange"),
    ):
        test_a_consumer_waits_for_a_replica_that_lags()


@pytest.mark.slow
def test_a_new_leader_changes_no_owner_and_repeats_nothing() -> None:
    """G7: the partitions, their grants and the records in hand stay where they are."""
    play = Play()
    worker = Worker(play, "worker")
    play.send(5)
    play.cluster.run_until(lambda: len(worker.offsets) == 5)
    (before,) = (each.to_state(1) for each in group_on(play.leader).topics.values())
    play.leader.kill()
    play.cluster.run_until(lambda: play.cluster.leader not in (None, play.leader))
    play.send(5)
    play.cluster.run_until(lambda: len(worker.offsets) == 10)
    play.cluster.run(10.0)  # longer than a session
    assert play.cluster.leader is not None
    (after,) = (each.to_state(1) for each in group_on(play.cluster.leader).topics.values())
    assert (after.owners, after.granted_at) == (before.owners, before.granted_at)
    assert worker.offsets == list(range(10))
    play.end()


@pytest.mark.slow
def test_an_idle_group_writes_nothing() -> None:
    """G6: heartbeats are no entries."""
    play = Play()
    workers = [Worker(play, name) for name in ("a", "b", "c")]
    play.send(5)
    play.cluster.run_until(lambda: sum(len(worker.offsets) for worker in workers) == 5)
    play.cluster.run(5.0)
    before = play.leader.consensus.applied_index
    play.cluster.run(60.0)
    assert play.leader.consensus.applied_index == before
    assert len(group_on(play.leader).members) == 3


@pytest.mark.slow
def test_a_process_that_slept_gives_nothing_out_after_its_lease() -> None:
    """G9: by its own clock, before it hears of anything."""
    play = Play()
    sleeper = Worker(play, "sleeper")
    play.send(3)
    play.cluster.run_until(lambda: len(sleeper.offsets) == 3)
    play.cluster.run(1.0)
    sleeper.program.loop.paused_until = play.cluster.events.now + 20.0
    other = Worker(play, "other")
    play.cluster.run_until(lambda: len(group_on(play.leader).members) == 1, 15.0)
    play.send(3)
    play.cluster.run_until(lambda: other.offsets == [3, 4, 5])
    play.cluster.run(30.0)
    assert sleeper.offsets == [0, 1, 2]
    assert sleeper.error is None
    play.end()


def test_a_reader_leaves_a_replica_that_hears_no_leader() -> None:
    """A node that was removed, or is cut off, would keep it waiting for ever."""
    play = Play()
    slow = play.others(play.leader)[0]
    worker = Worker(play, "worker")
    play.send()
    play.cluster.run_until(lambda: len(worker.offsets) == 1)
    play.cluster.isolate(slow.name)
    readers = [Worker(play, f"reader{number}", group=None) for number in range(4)]  # on any replica
    play.cluster.run_until(lambda: all(len(reader.offsets) == 1 for reader in readers))
    play.send()
    play.cluster.run_until(lambda: all(len(reader.offsets) == 2 for reader in readers), 60.0)
