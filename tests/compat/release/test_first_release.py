"""Clients, nodes and directories of the first release together with those of this checkout, as processes."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import Client, NotCaughtUp, Timeout, Unsupported
from quorumlog.client.connection.endpoints import Route
from tests.compat.previous.build import CHECKOUT, Build, released_build
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

STEP = "quorumlog cluster upgrade"

# Writes through one node, and reads each record at once from another.
READ_YOUR_WRITES = """
import sys
from quorumlog.client import Client

address, reader = sys.argv[1:]
with Client(address, route="any") as client, Client(address) as other, client.producer() as producer:
    client.set_sync_policy("always")
    for _ in range(30):
        written = producer.send("orders", b"value")
        assert written.raft_index == int(client.session_token) > 0
        for who, after in ((client, None), (other, written.raft_index)):
            with who.consumer("orders", start=-1, end="latest", from_node=reader, after=after) as consumer:
                assert [each.offset for each in consumer] == [written.offset]
"""


@pytest.fixture(scope="module")
def first() -> Build:
    return released_build("e65d860")


@pytest.fixture
def cluster(start_cluster: StartCluster, first: Build) -> NodeCluster:
    """Three nodes of the first release, with the topic `orders`."""
    cluster = start_cluster(serving=False)
    for node in cluster:
        node.environment.update(first.environment)
        node.config.write_text(node.config.read_text().replace("wire.listen", "# wire.listen"))  # a later key
    cluster.start()
    cluster.wait_for_leader()
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("orders")
    return cluster


def command(cluster: NodeCluster, *words: str) -> str:
    """Run the CLI of this checkout, and return its output. It must succeed."""
    program = "import sys; from quorumlog.command.main import main; sys.exit(main())"
    return CHECKOUT.python("-c", program, *words, "--servers", ",".join(cluster.bootstrap_servers))


def retried(cluster: NodeCluster, *words: str) -> None:
    def succeeds() -> bool:
        try:
            command(cluster, *words)
        except AssertionError:  # a node is still catching up
            return False
        return True

    eventually(succeeds, " ".join(words), 60)


def upgrade_node(cluster: NodeCluster, name: str) -> None:
    """Follow the steps of docs/operate/upgrade.md for one node."""
    retried(cluster, "cluster", "check-stop", name)
    cluster[name].stop()
    cluster[name].environment.update(CHECKOUT.environment)
    cluster[name].config.write_text(cluster[name].config.read_text().replace("# wire.listen", "wire.listen"))
    cluster.start(name)
    cluster.wait_for_leader()


def send_conditionally(client: Client) -> None:
    with client.producer() as producer:
        producer.send("orders", b"value", partition=0, expected_end=client.end_offsets("orders")[0])


def transact(client: Client) -> None:
    with client.transaction() as transaction:
        transaction.send("orders", b"value")


def read_in_a_group(client: Client) -> None:
    with client.consumer("orders", group="readers") as consumer:
        consumer.getone()


def take_a_job(client: Client) -> None:
    with client.queue("orders", group="workers") as queue:
        next(iter(queue))


NEWER_FEATURES: tuple[Callable[[Client], object], ...] = (
    send_conditionally,
    transact,
    read_in_a_group,
    take_a_job,
    lambda client: client.create_topic("limited", retention="1d"),
    lambda client: client.alter_topic("orders", retention="1d"),
)


def check_newer_features_name_the_step(address: str, route: Route) -> None:
    for use in NEWER_FEATURES:
        with Client(address, route=route) as client, pytest.raises(Unsupported) as caught:
            use(client)
        assert STEP in f"{caught.value} {caught.value.hint}", use


def test_this_client_works_with_nodes_of_the_first_release(cluster: NodeCluster) -> None:
    follower, other = cluster.followers()
    CHECKOUT.python("-c", READ_YOUR_WRITES, cluster[follower].client_address, other)
    check_newer_features_name_the_step(cluster[follower].client_address, "leader")
    with Client(cluster.bootstrap_servers, attempt_timeout_ms=1_000, request_timeout_ms=2_000) as client:
        with pytest.raises((NotCaughtUp, Timeout)):  # it waits, instead of reading an older state
            client.consumer("orders", after=10**9).getone()
        assert [topic.name for topic in client.list_topics()] == ["orders"]
    with Client(cluster.bootstrap_servers) as client, client.producer() as producer:
        with client.consumer("orders", start="latest") as consumer:
            assert consumer.getmany(100) == []
            assert producer.send("orders", b"at the tail").offset == consumer.getone().offset
        with client.consumer("orders", reverse=True) as consumer:
            assert consumer.getone().value == b"at the tail"


def test_the_documented_upgrade_works_at_every_stage(cluster: NodeCluster, first: Build) -> None:
    upgrade_node(cluster, "n1")
    for leader, writer, reader in (("n2", "n1", "n3"), ("n1", "n2", "n3"), ("n2", "n3", "n1")):
        retried(cluster, "cluster", "transfer", leader)
        for build in (first, CHECKOUT):
            build.python("-c", READ_YOUR_WRITES, cluster[writer].client_address, reader)
        check_newer_features_name_the_step(cluster[writer].client_address, "any")
    assert STEP not in command(cluster, "doctor")
    for name in ("n3", "n2"):
        upgrade_node(cluster, name)
    retried(cluster, "cluster", "check-stop", "n1")
    assert STEP in command(cluster, "doctor")
    assert json.loads(command(cluster, "cluster", "upgrade", "-o", "json"))["feature_level"] == CHECKOUT.level
    follower, other = cluster.followers()
    first.python("-c", READ_YOUR_WRITES, cluster[follower].client_address, other)
    with Client(cluster.bootstrap_servers) as client:
        for use in NEWER_FEATURES:
            use(client)
    assert STEP not in command(cluster, "doctor")


def test_an_embedded_log_keeps_its_topics_and_raises_its_level(first: Build, tmp_path: Path) -> None:
    names = ["_audit", "_later.7"]
    program = "import quorumlog, sys\nwith quorumlog.open(sys.argv[1]) as log:\n"
    program += "    for name in sys.argv[2:]: log.create_topic(name)"
    first.python("-c", program, str(tmp_path / "log"), *names)
    with quorumlog.open(tmp_path / "log") as log, log.producer() as producer:
        with pytest.raises(Unsupported, match=r"log\.upgrade\(\)"):
            log.create_topic("orders", retention="1d")
        assert log.upgrade() == CHECKOUT.level
        log.create_topic("orders", retention="1d")
        for name in names:
            producer.send(name, b"value")
            assert [each.value for each in log.consumer(name, end="latest")] == [b"value"]
            log.delete_topic(name)
