"""Scripts with a compacted topic: crashes at each disk operation, damage, rival leaders and long absences."""

from __future__ import annotations

import itertools
import logging

import pytest

from quorumlog.client import DeletesMissed
from tests.explore.simulation.node import Node
from tests.explore.simulation.run import TOPIC
from tests.support.raft.archives import ARCHIVE, Compacted, eager_cleaning, files_of
from tests.support.simulated_disk import Step

__all__ = ["eager_cleaning"]


POLICIES = ("always", "interval", "os")


def holds(node: Node, text: bytes) -> bool:
    return any(text in inode.cached for inode in node.disk.names.values())


def crash_at(number: int, policy: str, victim: str, *, power_loss: bool) -> str | None:
    """Crash a node in that operation on its archive. Return the operation; None: a compaction has fewer."""
    play = Compacted(policy)
    cluster, node = play.cluster, getattr(play, victim)
    steps: list[str] = []

    def count(step: Step) -> None:
        if ARCHIVE in (step.path, step.path.parent):
            steps.append(step.operation)
            if len(steps) == number:
                node.disk.kill_at(0, cluster.random)

    def restart(_: Node) -> None:
        if power_loss:
            node.disk = node.disk.after_power_loss(cluster.random)
        cluster.events.after(1.0, node.start)

    node.disk.on_step, cluster.on_ended = count, restart
    play.fill()
    play.settle()
    node.disk.on_step = None
    cluster.run_until(lambda: node.running)
    play.end()
    return steps[number - 1] if node.life > 1 else None


@pytest.mark.parametrize("victim", ["leader", "follower"])
@pytest.mark.parametrize(("policy", "power_loss"), [("always", False), *((each, True) for each in POLICIES)])
@pytest.mark.sample(4, reason="each case crashes in every operation")
def test_a_crash_in_each_operation_on_archive_files(victim: str, policy: str, power_loss: bool) -> None:
    """The leader writes them, the follower copies them, and both remove those that were replaced."""
    crashes = (crash_at(number, policy, victim, power_loss=power_loss) for number in itertools.count(1))
    operations = set(itertools.takewhile(bool, crashes))
    assert operations == {"create", "write", "fsync", "rename", "sync_directory", "unlink"}


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["leader", "follower"])
@pytest.mark.parametrize("position", [0, 40, -30, -1], ids=["header", "body", "view", "footer"])
def test_the_scrub_finds_a_damaged_file_and_a_peer_replaces_it(victim: str, position: int) -> None:
    """Also if everything is archived, and the log is a single segment."""
    play = Compacted(scrub_bytes_per_s=1 << 20, scrub_period_s=2.0)
    node = getattr(play, victim)
    play.cluster.run(5.0)
    while len(node.consensus.log.bases) > 1:  # not every segment begins with a snapshot
        play.fill()
        play.cluster.run(5.0)
    before = files_of(node)
    path = min(before)
    node.is_damaged = True
    node.disk.flip(path, position, 3)
    play.cluster.run_until(lambda: files_of(node) == before)
    play.end()


@pytest.mark.slow
@pytest.mark.parametrize("harm", ["flipped", "deleted"])
def test_damage_that_only_the_cleaner_meets_is_repaired(harm: str) -> None:
    """Else compaction would wait for the scrub."""
    play = Compacted(scrub_bytes_per_s=0)
    play.cluster.run(5.0)  # no pass is under way
    archives = play.leader.machine.archives
    before = dict(archives.topics)
    ((path, content),) = [each for each in files_of(play.leader).items() if b"record-1;" in each[1]]
    if harm == "flipped":
        play.leader.disk.flip(path, content.index(b"record-1;"), 3)
    else:
        play.leader.disk.unlink(path)
    play.fill()
    play.cluster.run_until(lambda: archives.topics != before)
    play.end()


@pytest.mark.slow
def test_a_damaged_file_goes_when_it_was_replaced() -> None:
    """No peer has a copy any more, and it may hold redacted records."""
    play = Compacted()
    play.follower.kill()
    play.follower.is_damaged = True
    for path in files_of(play.follower):
        play.follower.disk.flip(path, 0, 3)
    play.do(play.client.redact(TOPIC, 0, 0))
    play.cluster.run_until(
        lambda: not holds(play.leader, b"record-0;") and not holds(play.other, b"record-0;")
    )
    play.follower.start()
    play.settle()
    assert not play.follower.consensus.log.quarantined
    play.end()


@pytest.mark.slow
def test_two_leaders_archive_at_once() -> None:
    """The first sleeps in the middle of its work, and wakes up when the second has begun its own."""
    play = Compacted()
    cluster, first = play.cluster, play.leader

    def is_rewriting(node: Node) -> bool:
        return any(path.name.endswith("process.tmp") for path in files_of(node))

    cluster.run(3.0)
    play.fill()
    cluster.conditions.disk_delay = (0.03, 0.03)
    cluster.run_until(lambda: is_rewriting(first))
    cluster.isolate(first.name)
    first.pause(3.0)
    cluster.run_until(lambda: is_rewriting(play.follower) or is_rewriting(play.other))
    assert is_rewriting(first)
    cluster.run(5.0)
    play.fill()
    play.end()


@pytest.mark.slow
@pytest.mark.parametrize("policy", POLICIES)
def test_redacted_bytes_leave_the_disks_of_an_idle_cluster(policy: str) -> None:
    play = Compacted(policy)
    play.do(play.client.redact(TOPIC, 0, play.put(b"ada")))
    secrets = b"record-0;", b"record-8;"  # in an archive file, and in the log
    assert all(holds(play.leader, secret) for secret in secrets)
    nodes = play.cluster.members()
    play.cluster.run_until(lambda: not any(holds(node, secret) for node in nodes for secret in secrets))
    play.end()


@pytest.mark.slow
@pytest.mark.parametrize("absence", ["stopped", "cut off"])
def test_a_node_that_was_away_for_longer_than_tombstones_stay(absence: str) -> None:
    """It has a value whose tombstone is gone everywhere else, and a record that was redacted meanwhile."""
    play = Compacted()
    cluster, away = play.cluster, play.follower
    if absence == "stopped":
        away.kill()
    else:
        cluster.isolate(away.name)
    play.put(b"ada", deletes=True)
    play.do(play.client.redact(TOPIC, 0, 1))
    for _ in range(3):
        play.fill()
        cluster.run(3.0)
    cluster.run_until(lambda: any(each.deletes_gone for each in play.leader.machine.archives.topics.values()))
    assert holds(away, b"record-0;")
    assert holds(away, b"record-1;")
    cluster.heal()
    if not away.running:
        away.start()
    cluster.run_until(cluster.converged)
    play.settle()

    async def keys_from(offset: int) -> set[bytes | None]:
        async with play.client.consumer(TOPIC, start=offset, end="latest", strict=True) as consumer:
            return {record.key async for record in consumer}

    async def resume() -> None:
        with pytest.raises(DeletesMissed):
            await keys_from(1)

    cluster.calls.cut |= {play.leader.name, play.other.name}  # only the node that was away answers
    assert play.do(keys_from(0)) == {b"filler"}
    play.do(resume())
    play.end()


@pytest.mark.slow
def test_a_node_that_lacks_files_does_not_make_it_safe_to_stop_another() -> None:
    play = Compacted()
    play.cluster.run(3.0)
    assert play.do(play.client.check_stop(play.other.name)).safe
    for node in (play.leader, play.other):
        node.consensus.replica.maintenance.segment_server.on_request = lambda *_: None
    play.follower.kill()
    play.follower.disk.lose(files_of(play.follower))
    play.follower.start()
    play.cluster.run(3.0)
    assert play.cluster.converged()
    assert not play.do(play.client.check_stop(play.other.name)).safe


@pytest.mark.slow
def test_a_file_that_a_later_entry_replaces_is_not_reported_as_lost(caplog: pytest.LogCaptureFixture) -> None:
    logging.disable(logging.NOTSET)
    play = Compacted()
    node = play.follower
    play.fill()
    play.settle()
    node.kill()
    play.cluster.network.intercept = lambda _, to, message: (
        to == node.name and message.HasField("append_entries")
    )
    node.start()
    play.cluster.run(3.0)
    assert node.replica.log.archive.lacks_any, "its snapshot names a file that was deleted"
    play.cluster.network.intercept = None
    play.end()
    assert "no peer has a good copy" not in caplog.text


@pytest.mark.slow
def test_a_file_that_every_node_has_lost_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    logging.disable(logging.NOTSET)
    cluster = Compacted().cluster
    for node in cluster.members():
        node.kill()
        for path in files_of(node):
            node.disk.unlink(path)
        node.start()
    cluster.run_until(lambda: "no peer has a good copy" in caplog.text)
    cluster.close()
