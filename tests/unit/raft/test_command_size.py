"""No command can make the leader build an entry beyond the limit."""

import pytest

from quorumlog.proto import entry_pb2
from quorumlog.proto.entry import command_fragment, entry_parts
from quorumlog.proto.protocol import ENTRY_BYTES_MAX
from quorumlog.raft.base.errors import TooLarge
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.proposals import COMMAND_BYTES_MAX
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import up
from tests.support.raft.membership import settled, write


def test_a_command_beyond_the_limit_is_refused_and_the_leader_continues():
    cluster = Cluster(3, 1)
    cluster.start()
    leader = settled(cluster)
    fragment = command_fragment(entry_pb2.Command(operations=[{}]))
    proposal, outcomes = Proposal(fragment, (bytes(COMMAND_BYTES_MAX + 1 - len(fragment)),)), []
    with pytest.raises(TooLarge):
        up(leader).propose(proposal, 5.0, outcomes.append)
    assert isinstance(write(cluster, leader), Committed)
    assert not outcomes


def test_the_largest_command_fits_into_an_entry():
    header_bytes = sum(map(len, entry_parts(-(2**63), 2**32 - 1, [], [])))
    assert header_bytes + COMMAND_BYTES_MAX <= ENTRY_BYTES_MAX
