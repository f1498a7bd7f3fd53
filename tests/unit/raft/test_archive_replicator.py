"""A leader's request to copy new archive files to a majority ends in time, whatever becomes of it."""

import pytest

from quorumlog.proto.peer_pb2 import FilesHeld
from quorumlog.raft.base.errors import Busy, NotConfirmed, NotLeader
from quorumlog.raft.maintenance.archive_replicator import ArchiveReplicator
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import others, settled, up


@pytest.mark.parametrize("steps_down", [False, True])
def test_a_request_without_a_majority_fails_once_and_makes_way_for_the_next(steps_down):
    cluster = Cluster(3, seed=1)
    cluster.start()
    leader, outcomes = settled(cluster), []
    replicator = ArchiveReplicator(up(leader).context, up(leader).leader)
    replicator.begin([7], 1.0, outcomes.append)
    with pytest.raises(Busy):
        replicator.begin([8], 1.0, outcomes.append)
    if steps_down:
        up(leader).engine.step_down()
    replicator.tick(cluster.events.now + 1.0)
    for peer in others(cluster, leader):  # too late
        replicator.on_held(peer.name, FilesHeld(files=[7]))
    replicator.tick(cluster.events.now + 2.0)
    assert [type(each) for each in outcomes] == [NotLeader if steps_down else NotConfirmed]
    replicator.begin([8], 1.0, outcomes.append)
