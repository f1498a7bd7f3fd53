"""A full copy-on-write file system refuses even to overwrite, shorten or delete a file."""

import errno

import pytest

from quorumlog.raft.base.errors import NoSpace
from tests.support.raft.disks import started
from tests.support.raft.leadership import commit, others, up

NEEDS_SPACE = ("pwritev", "truncate", "allocate", "create", "rename", "unlink")


def fill_after(node, steps):
    """Let the disk make this many more changes, and then none."""
    full_at = node.disk.steps + steps

    def on_step(_step):
        if node.disk.steps == full_at:
            for operation in NEEDS_SPACE:
                node.disk.fail(operation, errno.ENOSPC, times=10**6)

    node.disk.on_step = on_step


def roll(cluster, node):
    for _ in range(2):
        cluster.propose(cluster.await_leader(), 70_000)
    return node


def truncation(cluster):
    old = cluster.await_leader()
    cluster.isolate(old.name)
    for _ in range(3):
        cluster.propose(old, 70_000)
        cluster.run(0.05)
    cluster.run_until(lambda: cluster.leader not in (None, old))
    commit(cluster, cluster.await_leader())
    cluster.heal()
    return old


CHANGES = {
    "a leader's roll": lambda cluster: roll(cluster, cluster.await_leader()),
    "a follower's roll": lambda cluster: roll(cluster, others(cluster, cluster.await_leader())[0]),
    "a truncation": truncation,
}


@pytest.mark.slow
@pytest.mark.parametrize("steps", range(1, 41))
@pytest.mark.parametrize("ending", ["space", "stop"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_node_outlives_a_disk_that_fills_at_any_step(change, ending, steps):
    cluster = started()
    node = CHANGES[change](cluster)
    fill_after(node, steps)
    cluster.run(4.0)
    assert node.running
    if ending == "stop":
        stopped = node.loop.spawn(node.consensus.stop())
        cluster.run_until(stopped.done, step_s=0.1)
        assert node.consensus._fail_stop.why_failed is None
        node.kill()
    node.disk.on_step = None
    node.disk.faults.clear()
    if ending == "stop":
        node.start()
    cluster.run(3.0)
    commit(cluster, cluster.await_leader())
    cluster.run_until(cluster.converged)
    assert not up(node).alarms.raised
    cluster.check()


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_write_is_not_refused_while_its_remains_cannot_be_removed(is_killed):
    cluster = started(1)
    node = cluster.await_leader()
    node.disk.fail("pwritev", errno.ENOSPC, name=".log")
    node.disk.fail("truncate", errno.ENOSPC, name=".log", times=10**6)
    outcomes = cluster.propose(node, timeout_s=30.0)
    cluster.run(5.0)
    assert (node.running, outcomes) == (True, [])
    if is_killed:
        node.kill()
    node.disk.faults.clear()
    cluster.run(2.0)
    assert any(isinstance(each, NoSpace) for each in outcomes) != is_killed
