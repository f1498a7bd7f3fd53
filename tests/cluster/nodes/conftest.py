"""A cluster that the tests of one module take turns on."""

import pytest

from quorumlog import Client
from tests.support.nodes import NodeCluster
from tests.support.reports import SHOWN_ON_FAILURE


@pytest.fixture(scope="module")
def _module_cluster(tmp_path_factory):
    with NodeCluster(tmp_path_factory.mktemp("shared")) as cluster:
        yield cluster


@pytest.fixture
def shared(_module_cluster, request):
    """Three nodes that agree on a leader and have no topics. A test may pause, stop or kill them."""
    cluster = _module_cluster
    request.node.stash.setdefault(SHOWN_ON_FAILURE, []).append(cluster)
    for node in cluster:
        if node.is_paused:
            node.resume()
    cluster.start()
    cluster.wait_for_leader()
    with Client(cluster.bootstrap_servers) as client:
        for topic in client.list_topics(consistency="linearizable"):
            client.delete_topic(topic.name)
        cluster.wait_until_applied(max(node.commit_index for node in client.status().nodes))
    return cluster
