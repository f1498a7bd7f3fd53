import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.records import Records


@pytest.fixture(scope="module")
def _nodes(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("records")) as cluster:
        yield cluster


@pytest.fixture
def nodes(_nodes):
    """Three nodes with default settings, which the tests of a module share."""
    yield _nodes
    _nodes.reset()


@pytest.fixture
def follower_id(nodes):
    return min(set(nodes.node_ids) - {nodes.wait_leader()})


@pytest.fixture
def leader(nodes):
    with Records(nodes.address(nodes.wait_leader())) as records:
        yield records


@pytest.fixture
def follower(nodes, follower_id):
    with Records(nodes.address(follower_id)) as records:
        yield records
