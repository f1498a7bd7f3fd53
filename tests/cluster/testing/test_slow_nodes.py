"""The waits of a test cluster see nodes that take more than a second to respond, as under heavy load."""

from types import SimpleNamespace

import pytest

from quorumlog.local.observer import ClusterObserver
from quorumlog.testing.cluster import LocalCluster

pytestmark = pytest.mark.long


class BehindProxy(list):
    """A cluster's nodes, at the addresses that its client faults affect."""

    tls = None

    def __init__(self, cluster):
        super().__init__(
            SimpleNamespace(
                node_id=node_id,
                client_address=cluster.address(node_id),
                is_running=True,
                is_paused=False,
                check=lambda: None,
            )
            for node_id in cluster.node_ids
        )
        self.servers = [node.client_address for node in self]


@pytest.fixture(scope="module")
def slow_cluster(tmp_path_factory):
    """A round trip to any node takes 1.2 s."""
    with LocalCluster(tmp_path_factory.mktemp("cluster"), proxied=True) as cluster:
        cluster.wait_caught_up()
        cluster.slow_clients(delay_s=0.6)
        yield cluster


@pytest.fixture
async def observer(slow_cluster):
    async with ClusterObserver(BehindProxy(slow_cluster)) as observer:
        yield observer


async def test_slow_nodes_are_seen_to_respond_and_can_be_administered(slow_cluster, observer):
    await observer.responding(slow_cluster.node_ids, 60)
    await observer.client.create_topic("orders")
    assert [topic.name for topic in await observer.client.list_topics()] == ["orders"]


async def test_a_slow_leader_is_found(slow_cluster, observer):
    assert (await observer.leader(60)).node_id == slow_cluster.wait_leader()
