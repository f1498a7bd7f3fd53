"""connect() finds the working nodes from the address of one that knows no leader."""

import pytest

from quorumlog.client import AsyncClient, Client, ConnectionFailed, NoLeader
from quorumlog.testing.cluster import LocalCluster
from tests.support.flavours import synchronous
from tests.support.waiting import UNIT_S, eventually


def knows_no_leader(address):
    try:
        with Client(address, connect_timeout_ms=300):
            return False
    except (NoLeader, ConnectionFailed) as error:  # a busy machine may not respond in time
        return isinstance(error, NoLeader)


@pytest.fixture(scope="module")
def cut_off_address(tmp_path_factory):
    """A round trip to the other nodes takes 0.6 s."""
    with LocalCluster(tmp_path_factory.mktemp("cluster"), proxied=True) as cluster:
        cluster.wait_caught_up()
        cut_off = min(set(cluster.node_ids) - {cluster.wait_leader()})
        cluster.isolate(cut_off)
        cluster.slow_clients(*(set(cluster.node_ids) - {cut_off}), delay_s=0.3)
        eventually(lambda: knows_no_leader(cluster.address(cut_off)), "the node has lost its leader")
        yield cluster.address(cut_off)


@pytest.mark.parametrize("fast_wire", [True, False], ids=["fast", "grpc"])
@pytest.mark.parametrize("connect", [AsyncClient, synchronous], ids=["async", "sync"])
async def test_the_working_nodes_may_be_slow_to_respond(cut_off_address, connect, fast_wire):
    timeout_ms = int(10_000 * UNIT_S)
    async with connect(cut_off_address, fast_wire=fast_wire, connect_timeout_ms=timeout_ms) as client:
        assert not await client.list_topics()
