"""A node exits when any of its listeners ends, so that it cannot lead while clients cannot reach it."""

import os
import signal
from pathlib import Path

import pytest

from quorumlog.client import Client
from quorumlog.raft.base.errors import EXIT_LISTENER_ENDED
from tests.support.certificates import TestAuthority
from tests.support.nodes import NodeCluster, free_ports
from tests.support.waiting import eventually

BREAKABLE = Path(__file__).parents[2] / "support" / "breakable_listeners"
OPTIONAL = "client.external_listen", "wire.external_listen", "login.listen", "http.listen"
LISTENERS = "client.listen", "peer.listen", "wire.listen", "kafka.listen", *OPTIONAL


def make_breakable(node):
    node.environment |= {"PYTHONPATH": str(BREAKABLE), "LISTENER_ORDER": str(node.directory / "order")}


def port_of(address):
    return int(address.rpartition(":")[2])


def end_listener(node, how, address):
    order = node.directory / "order"
    order.write_text(f"{how} {port_of(address)}")
    os.kill(node.pid, signal.SIGUSR1)
    eventually(lambda: not order.exists(), "the node has carried out the order")


@pytest.mark.sample(9)
@pytest.mark.parametrize(
    ("listener", "how"), [*((each, "shut-down") for each in LISTENERS), ("wire.listen", "closed")]
)
def test_a_node_exits_when_a_listener_ends(listener, how, tmp_path):
    addresses = {key: f"127.0.0.1:{port}" for key, port in zip(OPTIONAL, free_ports(4), strict=True)}
    external = {f"{name}.external": addresses[f"{name}.external_listen"] for name in ("client", "wire")}
    authority = TestAuthority(tmp_path / "tls")
    with NodeCluster(tmp_path / "nodes", 1, addresses | external, authority=authority, kafka=True) as cluster:
        (node,) = cluster
        addresses |= {key: getattr(node.addresses, key.partition(".")[0]) for key in LISTENERS[:4]}
        make_breakable(node)
        cluster.start()
        end_listener(node, how, addresses[listener])
        assert node.wait_for_exit() == EXIT_LISTENER_ENDED
        assert addresses[listener] in node.log_text().splitlines()[-1]


def test_writes_continue_after_the_leaders_grpc_server_has_crashed(start_cluster):
    cluster = start_cluster(serving=False)
    for node in cluster:
        make_breakable(node)
    cluster.start()
    leader = cluster[cluster.wait_for_leader()]
    end_listener(leader, "crashed", leader.client_address)
    cluster.status(leader.node_id)
    assert leader.wait_for_exit() == EXIT_LISTENER_ENDED
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("orders")
        assert client.append("orders", b"espresso").offset == 0
