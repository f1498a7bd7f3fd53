"""A cluster of an old feature level is stopped, and starts with this release: its leader raises the level."""

from dataclasses import replace

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.proto import entry_pb2
from quorumlog.proto.entry import command_fragment, parse_entry
from quorumlog.proto.features import FLOOR_LEVEL
from quorumlog.raft.base.errors import Busy, RaftError
from quorumlog.raft.base.proposal import Proposal
from quorumlog.storage.format import KIND_COMMANDS
from tests.explore.simulation.clients import Producer
from tests.explore.simulation.run import TOPIC
from tests.support.raft.play import Play


def stopped_at_level_1(seed=1):
    play = Play(seed, level=1)
    play.send(5)
    play.cluster.run_until(play.cluster.converged)
    return play


def install(play, names=None):
    for node in play.cluster.nodes.values():
        assert node.machine.feature_level == 1
        node.kill()
        node.newest_level = NEWEST_LEVEL
    play.cluster.start(names)


def is_raised(play):
    return all(node.machine.feature_level == FLOOR_LEVEL for node in play.cluster.members() if node.running)


def test_the_floor_is_reached_in_one_step_with_a_member_down():
    play = stopped_at_level_1()
    install(play, ["n1", "n2"])
    play.cluster.run_until(lambda: is_raised(play))
    assert play.cluster.leader.machine.log_limits == {entry_pb2.LOG_RETENTION_OMITS_INDEXES: 1}
    play.send(3)
    play.end()
    assert is_raised(play), "the next level waits for a day"


def test_a_missing_cluster_id_is_assigned_when_the_absent_member_returns():
    play = Play(retention=RetentionLimits(size_bytes=1), level=1)
    cluster = play.cluster
    play.send(100)
    cluster.run_until(lambda: all(node.consensus.log.first_index > 1 for node in cluster.members()))
    birth_id = play.leader.machine.birth_id
    install(play, ["n1", "n2"])
    present = [cluster.nodes[name].machine for name in ("n1", "n2")]
    for machine in present:
        machine.birth_id = b""  # as in a snapshot of the first release
    cluster.run_until(lambda: is_raised(play))
    play.send()
    assert [machine.birth_id for machine in present] == [b"", b""]
    cluster.start(["n3"])
    cluster.run_until(lambda: [machine.birth_id for machine in present] == [birth_id] * 2)


def test_the_floor_is_reached_on_full_disks():
    play = stopped_at_level_1()
    cluster = play.cluster
    for node in cluster.members():
        node.disk.capacity = node.disk.used() + 300_000
    filler = Producer(cluster, "filler", TOPIC, 1, rate=1e-9, size=5_000)

    def is_full():
        if filler.done:
            filler.send()
        return any("DISK_FULL" in node.consensus.alarms for node in cluster.members())

    cluster.run_until(is_full, 10.0)
    for node in cluster.members():  # only a part of the reserve is left
        node.disk.capacity = node.disk.used() + 60_000
    cluster.log_options = replace(cluster.log_options, segment_entries=2)  # so the step needs a new segment
    install(play)
    cluster.run_until(lambda: is_raised(play), 10.0)
    assert "DISK_FULL" in cluster.leader.consensus.alarms
    for node in cluster.members():
        node.disk.capacity = 1 << 40
    play.end()


@pytest.mark.parametrize("after_ms", [0, 1, 2, 4, 8])
@pytest.mark.parametrize("power_loss", [False, True])
def test_the_next_leader_finishes_the_step_before_it_takes_a_write(after_ms, power_loss):
    play = stopped_at_level_1(seed=after_ms + 1)
    cluster = play.cluster
    install(play)
    first_new = max(node.consensus.log.last_index for node in cluster.members()) + 1
    play.producer.send()
    cluster.run_until(lambda: cluster.leader is not None, step_s=0.0001)
    assert cluster.leader.machine.feature_level == 1
    cluster.run(after_ms / 1000)
    next(node for node in cluster.members() if node.consensus.role == "leader").kill(power_loss=power_loss)
    cluster.run_until(lambda: play.producer.done)
    assert first_command(cluster.await_leader().consensus.log, first_new) == "set_feature_level"
    play.end()
    assert is_raised(play)


def test_a_leader_below_the_floor_refuses_every_other_proposal():
    play = stopped_at_level_1()
    install(play)
    cluster = play.cluster
    for node in cluster.members():
        node.consensus.on_low_level.clear()  # so the level stays
    leader = cluster.await_leader()
    assert not leader.consensus.is_leader
    command = entry_pb2.Command(operations=[{"delete_topic": {"topic_id": 1}}])
    task = leader.process.loop.spawn(outcome_of(leader.consensus, Proposal(command_fragment(command))))
    cluster.run_until(task.done)
    assert isinstance(task.result(), Busy)
    assert leader.machine.feature_level == 1


async def outcome_of(consensus, proposal):
    try:
        return await consensus.propose(proposal, 5.0)
    except RaftError as error:
        return error


def first_command(log, index):
    while (frame := log.read(index)).kind != KIND_COMMANDS:
        index += 1
    return parse_entry(frame.payload())[0].commands[0].operations[0].WhichOneof("operation")
