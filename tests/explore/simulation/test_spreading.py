"""Copying new archive files to the followers: slow links, stalls and abandoned attempts."""

import pytest

from quorumlog.node.cleaner import cleaner, planner, rewriter
from quorumlog.raft import schedule
from quorumlog.raft.maintenance import repairer, script_runner, segment_server
from tests.explore.simulation.run import TOPIC
from tests.support.raft.archives import (
    Compacted,
    eager_cleaning,  # noqa: F401
)


def unpublished(node):
    return set(node.consensus.log.archive.differences.unlisted)


def stalled():
    """Return a cluster whose followers have fetched a compaction's files, but cannot confirm it."""
    play = Compacted()
    play.cluster.run(3.0)
    play.cluster.network.intercept = lambda _sender, _receiver, message: bool(message.files_held.files)
    play.fill()
    play.cluster.run_until(lambda: all(map(unpublished, play.cluster.members())))
    return play


@pytest.mark.slow
def test_a_slow_copy_does_not_time_out(monkeypatch):
    play = Compacted()
    monkeypatch.setattr(rewriter, "SPREAD_S", 1.0)
    monkeypatch.setattr(rewriter, "SPREAD_ATTEMPTS", 1)
    before = dict(play.leader.machine.archives.topics)
    for module in (script_runner, segment_server):
        monkeypatch.setattr(module, "CHUNK_BYTES", 8)
    play.cluster.network.lag[play.leader.name] = (0.02, 0.02)
    play.fill()
    topics = play.leader.machine.archives.topics
    play.cluster.run_until(lambda: all(topics[each].next_base > before[each].next_base for each in before))
    play.end()


@pytest.mark.slow
def test_many_small_files_are_copied_back_to_back_and_sorted_once(monkeypatch):
    play, count, ranked, rank = Compacted(), 30, [], repairer.place_in_queue
    play.follower.kill()
    for number in range(count):
        topic = play.do(play.client.create_topic(f"topic-{number}", cleanup="compact")).name
        play.cluster.history.sends(topic.encode())
        play.do(play.client._shared_producer.send(topic, topic.encode(), b"key"))
    play.fill()
    play.cluster.run_until(lambda: len(play.leader.machine.archives.topics) > count)
    play.settle()
    monkeypatch.setattr(schedule, "POLL_S", 0.1)
    monkeypatch.setattr(repairer, "place_in_queue", lambda file: ranked.append(file) or rank(file))
    play.follower.start()
    play.cluster.run_until(lambda: len(play.follower.consensus.log.archive.missing) >= count)
    play.cluster.run(count * schedule.POLL_S / 2)
    assert not play.follower.consensus.log.archive.lacks_any
    assert len(ranked) < 4 * count
    play.end()


@pytest.mark.slow
def test_a_stalled_copy_raises_an_alarm_and_is_retried_with_the_same_files(monkeypatch):
    monkeypatch.setattr(rewriter, "SPREAD_S", 4.0)
    monkeypatch.setattr(cleaner, "BLOCKED_S", 1.0)
    play = stalled()
    files = unpublished(play.leader)
    play.fill()
    play.cluster.run(15.0)
    assert all(unpublished(node) == files for node in play.cluster.members())
    assert "made no progress" in str(play.leader.consensus.replica.context.alarms.raised)
    play.cluster.network.intercept = None
    archives = play.leader.machine.archives.topics
    play.cluster.run_until(lambda: any(files <= set(each.files) for each in archives.values()))
    play.end()


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["timeout", "restart", "failover"])
def test_every_node_deletes_the_files_of_an_abandoned_attempt(monkeypatch, cause):
    """No later rewrite is published, which would make them obsolete too."""
    monkeypatch.setattr(rewriter, "SPREAD_S", 1.0)
    play = stalled()
    files, nodes = unpublished(play.leader), play.cluster.members()
    for node in {"timeout": [], "restart": nodes, "failover": [play.leader]}[cause]:
        node.kill()
        play.cluster.events.after(3.0, node.start)
    play.cluster.run(4.0)
    play.cluster.run_until(lambda: not any(files & node.consensus.log.archive.local_files for node in nodes))
    play.cluster.network.intercept = None
    play.end()


@pytest.mark.slow
def test_files_that_only_the_former_leader_has_are_deleted(monkeypatch):
    play = Compacted()
    monkeypatch.setattr(planner, "FREED_BYTES", 1 << 40)  # so that no move follows
    play.cluster.run(3.0)
    play.cluster.network.intercept = lambda _sender, _receiver, message: message.HasField("hold_files")
    play.fill()
    play.cluster.run_until(lambda: unpublished(play.leader))
    play.do(play.client.alter_topic(TOPIC, min_compaction_lag="1d"))
    play.leader.kill()
    play.cluster.await_leader()
    play.leader.start()
    play.settle()
    play.end()
