"""A disk that refuses an append: the node ends, wherever the append was asked for, and promises nothing."""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.feature_level import UnknownEntry
from quorumlog.proto.entry import command_fragment
from quorumlog.proto.entry_pb2 import Command, Operation
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.errors import (
    EXIT_BUG,
    EXIT_DAMAGED,
    EXIT_SYNC_FAILED,
    EXIT_TOO_OLD,
    Busy,
    Fatal,
    NoSpace,
    OutcomeUnknown,
    RaftError,
    Stopping,
    fail,
)
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.consensus import Consensus
from quorumlog.storage.errors import Corrupt, SyncFailed
from tests.explore.simulation.network import ProcessExit
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import others, up
from tests.support.raft.membership import settled
from tests.support.raft.snapshots import left_behind, write


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


def remove(consensus: Consensus, others: list[str]) -> Awaitable[object]:
    return consensus.remove_member(others[0], 5.0)


def add(consensus: Consensus, others: list[str]) -> Awaitable[object]:
    return consensus.add_member("n9", "n9:1", 5.0)


def propose(consensus: Consensus, others: list[str]) -> Awaitable[object]:
    return consensus.propose(Proposal(b"", (b"value",)), 5.0)


@pytest.mark.parametrize(
    ("operation", "ask"), [("pwritev", remove), ("pwritev", add), ("pwritev", propose), ("rename", propose)]
)
def test_a_leader_whose_append_fails_ends(
    cluster: Cluster, ask: Callable[[Consensus, list[str]], Awaitable[object]], operation: str
) -> None:
    """The others go on without it, and with one configuration."""
    leader = settled(cluster)
    cluster.run_until(cluster.converged)
    cluster.run(1.0)  # the sync's own writes are done
    others = sorted(name for name in cluster.names if name != leader.name)
    if operation == "rename":  # the entry starts a segment
        log = up(leader).log
        log.should_roll = lambda size: True  # type: ignore[method-assign]
    leader.disk.fail(operation, errno.EIO, name=".log")
    before = up(leader).members.current
    last = up(leader).raft_log.last_index
    replica = up(leader)
    task = leader.loop.spawn(ask(leader.consensus, others))  # type: ignore[arg-type]
    cluster.run_until(lambda: not leader.running)
    assert leader.exit_code == EXIT_SYNC_FAILED
    assert not task.done() or isinstance(task.exception(), ProcessExit), "it answered before it ended"
    assert (replica.raft_log.last_index, replica.members.current) == (last, before), (
        "memory ran ahead of the disk"
    )
    cluster.run_until(lambda: cluster.leader is not None and cluster.leader is not leader)
    leader.start()
    cluster.run_until(cluster.converged)
    configurations = {up(node).members.current.index for node in cluster.nodes.values()}
    assert len(configurations) == 1
    cluster.check()


@pytest.mark.parametrize("ask", [remove, add, propose])
def test_a_log_within_a_program_fails_for_good(
    cluster: Cluster, ask: Callable[[Consensus, list[str]], Awaitable[object]]
) -> None:
    """The process is not ours to end: callers learn that the outcome is unknown, and later ones why."""
    leader = settled(cluster)
    cluster.run(1.0)
    consensus = leader.consensus
    consensus._fail_stop._fatal = lambda code, why: None
    leader.disk.fail("pwritev", errno.EIO, name=".log")
    others = sorted(name for name in cluster.names if name != leader.name)
    task = leader.loop.spawn(_outcome(ask(consensus, others)))
    cluster.run_until(lambda: task.done() or consensus._fail_stop.why_failed is not None)
    cluster.run(6.0)
    assert task.done() or ask is propose  # a proposal is answered when the log is closed
    assert not task.done() or isinstance(task.result(), OutcomeUnknown)
    later = leader.loop.spawn(_outcome(ask(consensus, others)))
    cluster.run(6.0)
    assert isinstance(later.result(), Stopping)
    assert "has failed" in str(later.result())


async def _outcome(work: Awaitable[object]) -> object:
    try:
        return await work
    except RaftError as error:
        return error


def test_a_follower_that_finds_no_room_after_all_takes_nothing_and_says_so(cluster: Cluster) -> None:
    """The room that was made sure of is gone when the entry is written."""
    leader = settled(cluster)
    cluster.run_until(cluster.converged)
    cluster.run(1.0)
    follower = next(node for node in cluster.nodes.values() if node is not leader)
    last = up(follower).raft_log.last_index
    follower.disk.fail("pwritev", errno.ENOSPC, name=".log")
    seen: list[tuple[set[str], int, int]] = []  # the alarm ends as soon as there is room
    replica = up(follower)
    replica.alarms.on_change.append(
        lambda: seen.append((set(replica.alarms.raised), replica.raft_log.last_index, replica.log.last_index))
    )
    outcomes = cluster.propose(leader)
    cluster.run_until(lambda: bool(seen))
    assert seen[0] == ({Alarm.DISK_FULL}, last, last)
    cluster.run_until(lambda: bool(outcomes))
    cluster.run_until(cluster.converged)
    assert follower.running
    cluster.check()


@pytest.mark.parametrize("ask", [remove, propose])
def test_a_leader_that_finds_no_room_after_all_refuses_and_stays(
    cluster: Cluster, ask: Callable[[Consensus, list[str]], Awaitable[object]]
) -> None:
    """On a copy-on-write file system, allocated space is no promise."""
    leader = settled(cluster)
    cluster.run_until(cluster.converged)
    cluster.run(1.0)
    others = sorted(name for name in cluster.names if name != leader.name)
    leader.disk.fail("pwritev", errno.ENOSPC, name=".log")
    refused = leader.loop.spawn(_outcome(ask(leader.consensus, others)))
    cluster.run_until(refused.done)
    assert isinstance(refused.result(), NoSpace)
    outcomes = cluster.propose(leader)
    cluster.run_until(lambda: bool(outcomes))
    assert not isinstance(outcomes[0], RaftError)
    assert cluster.leader is leader
    cluster.check()


def test_a_winner_without_room_for_its_first_entry_stays_a_follower(cluster: Cluster) -> None:
    leader = settled(cluster)
    cluster.run_until(cluster.converged)
    cluster.run(1.0)
    others = [node for node in cluster.nodes.values() if node is not leader]
    for node in others:
        node.disk.fail("pwritev", errno.ENOSPC, name=".log")
    leader.kill()
    cluster.run_until(lambda: cluster.leader in others)
    outcomes = cluster.propose(cluster.leader)
    cluster.run_until(lambda: bool(outcomes))
    assert not isinstance(outcomes[0], RaftError)
    assert all(node.running for node in others)
    cluster.check()


@pytest.mark.parametrize(
    ("operation", "name"),
    [
        ("fsync", ".state"),
        ("rename", "confirmed"),
        ("fsync", "next"),
        ("rename", "manifest"),
        ("unlink", ".log"),
    ],
    ids=["seal", "confirmations", "preallocate", "record a drop", "delete a segment"],
)
def test_an_io_error_in_background_work_ends_the_node(operation, name):
    cluster = Cluster(3, seed=1)
    cluster.retention = RetentionLimits(size_bytes=70_000)
    cluster.start()
    leader = settled(cluster)
    victim = others(cluster, leader)[0]
    victim.disk.fail(operation, errno.EIO, name=name)
    write(cluster, 8, 20_000)
    cluster.run_until(lambda: not victim.running, seconds=10.0)
    assert victim.exit_code == EXIT_SYNC_FAILED
    write(cluster, 1)
    cluster.check()


def test_an_io_error_after_an_install_replaced_the_log_ends_the_node(cluster):
    """The next process completes the installation."""
    leader, _, away = left_behind(cluster, 30)
    away.disk.fail("unlink", errno.EIO, name=f"{1:020}.log")
    cluster.heal()
    cluster.run_until(lambda: not away.running)
    assert away.exit_code == EXIT_SYNC_FAILED
    away.start()
    assert up(away).log.first_index == up(leader).log.first_index


@pytest.mark.parametrize(
    ("error", "exit_code"),
    [
        (SyncFailed("fsync"), EXIT_SYNC_FAILED),
        (Corrupt("1.log", 0, None, "checksum"), EXIT_DAMAGED),
        (KeyError(), EXIT_BUG),
    ],
)
def test_a_worker_s_error_decides_the_exit_code(error, exit_code):
    with pytest.raises(Fatal) as raised:
        fail(error)
    assert (raised.value.exit_code, raised.value.__cause__) == (exit_code, error)


def test_a_leader_without_file_descriptors_is_busy_and_not_full(cluster):
    leader = settled(cluster)
    leader.disk.fail("create", errno.EMFILE, times=1000)
    outcomes = [cluster.propose(leader, 40_000) for _ in range(4)]
    cluster.run_until(lambda: all(outcomes))
    assert isinstance(outcomes[-1][0], Busy)
    assert Alarm.DISK_FULL not in up(leader).alarms.raised
    leader.disk.faults.clear()
    write(cluster, 2, 40_000)


@pytest.mark.parametrize(
    ("error", "exit_code"),
    [
        (OSError(errno.EMFILE, "too many open files"), EXIT_SYNC_FAILED),
        (Corrupt("1.log", 0, None, "checksum"), EXIT_DAMAGED),
        (UnknownEntry("a newer feature level"), EXIT_TOO_OLD),
    ],
)
def test_an_error_of_the_state_machine_decides_the_exit_code(cluster, error, exit_code):
    leader = settled(cluster)
    victim = others(cluster, leader)[0]

    def apply(frame):
        raise error

    victim.machine.apply = apply
    write(cluster, 1)
    cluster.run_until(lambda: not victim.running)
    assert victim.exit_code == exit_code


def test_an_urgent_command_may_use_the_reserved_space(cluster):
    leader = settled(cluster)
    write(cluster, 1, 40_000)
    cluster.run(1.0)
    leader.disk.capacity = leader.disk.used() + cluster.log_options.reserve_bytes // 2
    fragment = command_fragment(Command(operations=[Operation()]))
    outcomes = []
    for is_urgent in (False, True):
        up(leader).propose(Proposal(fragment, (bytes(200_000),), is_urgent=is_urgent), 5.0, outcomes.append)
    cluster.run_until(lambda: len(outcomes) == 2)
    assert [type(each) for each in outcomes] == [NoSpace, Committed]
