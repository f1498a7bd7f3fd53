"""Leadership moves under load; a transfer to an unfit node is refused in time.

The rules by themselves are in tests/unit/raft/test_leadership.py.
"""

import time

import pytest

from quorumlog.client import TransferFailed, UnknownNode
from tests.support.simulated.load import Load

pytestmark = pytest.mark.slow


def test_leadership_goes_round_under_load_and_nothing_is_lost(cluster):
    load, client = Load(cluster), cluster.client()
    for target in 7 * list(cluster.node_ids):
        assert client.transfer_leadership(target) == target
        load.wait_for_more()
    load.finish()


def test_a_target_that_cannot_lead_is_refused_in_time_and_writes_continue(cluster):
    load, client = Load(cluster), cluster.client()
    leader, (dead, alive) = cluster.wait_leader(), cluster.followers()
    with pytest.raises(UnknownNode, match="members are n1, n2, n3"):
        client.transfer_leadership("n9")
    cluster.pause(dead)  # its connection stays, and it lags more and more
    load.wait_for_more()
    began_s = time.monotonic()
    with pytest.raises(TransferFailed, match=f"{dead} did not catch up in time"):
        client.transfer_leadership(dead, timeout_ms=500)
    assert time.monotonic() - began_s < 0.6, "writes wait as long"
    load.wait_for_more()
    cluster.kill(dead)
    time.sleep(1)
    with pytest.raises(TransferFailed, match="not connected"):
        client.transfer_leadership(dead, timeout_ms=100)
    assert "2 of 3 voters are needed" in client.check_stop(alive).reason
    load.finish([leader, alive])
    assert cluster.wait_leader() == leader
