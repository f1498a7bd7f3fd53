"""The order of disk operations in raft/__init__.py, judged by what a power loss would leave at each step."""

import pytest

from quorumlog.proto.entry_pb2 import SYNC_OS
from quorumlog.proto.peer_pb2 import AppendReply
from quorumlog.raft.base.errors import EXIT_DAMAGED
from quorumlog.raft.hard_state import Saved
from tests.explore.simulation.node import GROUP
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import commit, others, settled, up
from tests.support.raft.snapshots import left_behind, write


@pytest.fixture
def cluster():
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


def durable(node, path):
    """Return the bytes of a file that are certain to survive a power loss."""
    inode = node.disk.stored_names.get(path)
    return b"" if inode is None else bytes(inode.stored[: inode.stored_size])


def durable_vote(node):
    return Saved.decode(GROUP / "term", durable(node, GROUP / "term"))


def is_durable(node, path):
    inode = node.disk.names[path]
    return durable(node, path) == inode.cached[: inode.size]


def test_term_and_vote_are_durable_before_a_message_mentions_them(cluster):
    terms, votes = [], []

    def look(sender, receiver, message):
        saved = durable_vote(cluster.nodes[sender])
        terms.append((message.term, saved.term))
        if choice := {"vote": receiver, "request_vote": sender}.get(message.WhichOneof("message")):
            votes.append((choice, saved.vote))
        return False

    cluster.intercept = look
    settled(cluster).kill()
    cluster.await_leader()
    assert len(votes) >= 4
    assert all(sent == saved for sent, saved in votes)
    assert all(sent <= saved for sent, saved in terms)


def test_a_deposed_leader_is_not_told_of_a_term_that_is_not_durable(cluster):
    old = settled(cluster)
    slow, _ = others(cluster, old)
    terms = []

    def look(sender, _receiver, message):
        if sender == slow.name and message.HasField("stale_term"):
            terms.append((message.term, durable_vote(slow).term))
        return False

    cluster.intercept = look
    slow.disk_delay = (0.1, 0.1)
    with slow.loop.running():
        up(slow).engine.adopt_term(up(old).engine.term + 1, old.name)
    cluster.run(1.0)
    assert terms
    assert all(sent <= saved for sent, saved in terms)


def test_a_term_is_durable_before_its_first_entry_is_written(cluster):
    """One follower misses the election, so it learns the term from AppendEntries."""
    old = settled(cluster)
    new, late = others(cluster, old)
    cluster.intercept = lambda _, receiver, message: (
        receiver == late.name and message.HasField("request_vote")
    )
    writes = set()
    for node in cluster.nodes.values():

        def look(step, node=node):
            if step.operation == "write" and step.path.suffix == ".log" and step.position >= 4096:
                writes.add((node.name, durable_vote(node).term))

        node.disk.on_step = look
    term = up(old).engine.term + 1
    up(old).transfer.begin(new.name, 5.0, lambda outcome: None)
    cluster.run_until(lambda: all(up(node).raft_log.last_term == term for node in cluster.nodes.values()))
    assert writes == {(name, term) for name in cluster.names}


def test_an_entry_is_durable_before_it_is_acknowledged_or_committed(cluster):
    leader = settled(cluster)
    index, segment = up(leader).raft_log.last_index + 1, GROUP / "log" / f"{1:020}.log"
    for number, node in enumerate([*others(cluster, leader), leader], 1):
        node.disk_delay = (0.15 * number, 0.15 * number)  # heartbeats ask for replies meanwhile
    claims = set()

    def look(sender, receiver, message):
        if message.append_reply.outcome == AppendReply.MATCHED and message.append_reply.index == index:
            claims.add((sender, b"value-0;" in durable(cluster.nodes[sender], segment)))
        return False

    cluster.intercept = look
    assert commit(cluster, leader) == index
    assert b"value-0;" in durable(leader, segment)
    assert claims == {(node.name, True) for node in others(cluster, leader)}


def test_entries_are_durable_before_the_offset_index_and_snapshot_that_contain_them(cluster):
    """Under this policy, entries are applied without a sync."""
    for node in cluster.nodes.values():
        node.machine.sync_policy = SYNC_OS
    leader = settled(cluster)
    first = GROUP / "log" / f"{1:020}.log"
    derived = set()
    for node in cluster.nodes.values():

        def look(step, node=node):
            if step.operation == "rename" and step.path.suffix in (".state", ".view"):
                derived.add((node.name, step.path.suffix, is_durable(node, first)))

        node.disk.on_step = look
    write(cluster, 16)
    cluster.run(1.0)
    assert len(up(leader).log.bases) == 2
    assert derived == {(name, suffix, True) for name in cluster.names for suffix in (".state", ".view")}


def test_an_install_makes_the_files_durable_then_the_manifest_and_then_replies(cluster):
    """The first manifest names the files under temporary names, the second under their final ones."""
    leader, _, away = left_behind(cluster, 30)
    manifest = GROUP / "manifest"
    before, events = durable(away, manifest), []

    def look_at_disk(step):
        if step.operation == "rename" and step.path == manifest:
            events.append({path.name for path in away.disk.names if is_durable(away, path)})

    def look_at_network(sender, receiver, message):
        if message.snapshot_reply.installed:
            events.append(is_durable(away, manifest) and durable(away, manifest) != before)
        return False

    away.disk.on_step, cluster.intercept = look_at_disk, look_at_network
    cluster.heal()
    cluster.run_until(lambda: up(away).snapshots.installs == 1)
    base = up(leader).log.first_index
    assert events[0] >= {"install.state.tmp", "install.log.tmp"}
    assert events[1] >= {f"{base:020}.state", f"{base:020}.log"}
    assert set(events[2:]) == {True}


def test_a_stale_directory_is_durably_marked_before_the_process_exits(cluster):
    leader = settled(cluster)
    node = others(cluster, leader)[0]
    image = node.disk.copy()
    commit(cluster, leader, 3)
    cluster.run(1.5)
    node.put_back(image)
    assert not durable_vote(node).forgotten
    node.start()
    cluster.run_until(lambda: node.exit_code == EXIT_DAMAGED)
    assert durable_vote(node).forgotten
