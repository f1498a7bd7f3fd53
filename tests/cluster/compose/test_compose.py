"""The cluster of deploy/compose.yaml: it becomes healthy; it stands the loss of a container or a network."""

from __future__ import annotations

import subprocess
import sys
import zipfile
from collections.abc import Iterator
from functools import partial
from ipaddress import ip_address
from pathlib import Path

import docker
import pytest
from confluent_kafka import Producer

from quorumlog.client import Client
from tests.conftest import SHOWN_ON_FAILURE
from tests.support.compose import NODES, ComposeCluster
from tests.support.load import Load, check_replica
from tests.support.tokens import raft_index_of
from tests.support.waiting import eventually
from tests.support.web import fetch

pytestmark = pytest.mark.timeout(1200)

TOPIC = "events"


@pytest.fixture(scope="module")
def project(docker_engine: docker.DockerClient, compose: list[str], image: str) -> Iterator[ComposeCluster]:
    """The cluster, started once for all tests here: each leaves it whole."""
    with ComposeCluster(docker_engine, compose, image) as project:
        project.up()
        yield project


@pytest.fixture
def nodes(project: ComposeCluster, request: pytest.FixtureRequest) -> ComposeCluster:
    """The started cluster, with all its nodes healthy and agreed."""
    request.node.stash[SHOWN_ON_FAILURE] = [project]
    project.wait_until_healthy(NODES)
    project.wait_for_leader()
    for address in project.addresses.values():  # a new IP address breaks a node's connections for seconds
        eventually(partial(reaches_all, address), f"the node at {address} reaches the others")
    return project


def reaches_all(address: str) -> bool:
    with Client(address) as client:
        return all(node.reachable for node in client.status().nodes)


def test_up_ends_with_healthy_nodes_and_down_leaves_nothing(
    docker_engine: docker.DockerClient,
    compose: list[str],
    image: str,
    request: pytest.FixtureRequest,
) -> None:
    with ComposeCluster(docker_engine, compose, image) as project:
        request.node.stash[SHOWN_ON_FAILURE] = [project]
        project.up()
        assert project.wait_for_leader() in NODES
        for name in NODES:
            container = project.container(name)
            assert container.exec_run(["id", "--user"]).output.strip() == b"9650"
            container.stop()
            container.reload()
            assert container.attrs["State"]["ExitCode"] == 0, "SIGTERM is a graceful stop"
        project.down()
        assert project.left() == []


@pytest.mark.sample(3)
def test_a_client_that_knows_one_published_port_writes_and_reads(nodes: ComposeCluster) -> None:
    leader = nodes.wait_for_leader()
    follower = next(name for name in NODES if name != leader)
    with Client(nodes.addresses[follower]) as client:
        client.create_topic("one-port")
        with client.producer() as producer:
            sent = [producer.send("one-port", b"value-%d" % number) for number in range(20)]
    assert [metadata.offset for metadata in sent] == list(range(20))
    for name in NODES:
        values = nodes.replica(name).values("one-port", at_least_index=raft_index_of(sent[-1].token))
        assert values == [b"value-%d" % number for number in range(20)]


def cli(address: str, *words: str) -> str:
    command = [str(Path(sys.executable).with_name("quorumlog")), *words, "-s", address]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.sample(2)
def test_doctor_is_clean_on_the_host(nodes: ComposeCluster) -> None:
    checks = [line.split() for line in cli(nodes.addresses["n1"], "doctor").splitlines()]
    assert [each[2] for each in checks if each[:2] == ["ok", "address"]] == list(NODES)
    failing = [each for each in checks if each and each[0] in ("warning", "unknown", "failed")]
    problems = {each[3] if each[1] == "alarm" else each[1] for each in failing}
    # These describe the test machine.
    assert problems <= {"disk", "fsync", "clock", "round", "OVERLOADED"}, checks


@pytest.mark.sample(4)
@pytest.mark.parametrize("host", ["localhost", "127.0.0.1"])
def test_a_client_on_the_host_survives_the_loss_of_its_only_address(nodes: ComposeCluster, host: str) -> None:
    address, topic = nodes.addresses["n1"].replace("127.0.0.1", host), f"from-{host}"
    cli(address, "cluster", "transfer", "n1")
    cli(address, "topic", "create", topic)
    with Client(address) as client, client.producer() as producer, client.consumer(topic) as consumer:
        nodes.wait_until_applied(raft_index_of(producer.send(topic, b"before").token))
        assert consumer.getone().value == b"before"
        assert cli(address, "consume", topic, "--from", "n2", "--exit") == "before\n"
        nodes.container("n1").kill()
        try:
            producer.send(topic, b"after")
            assert consumer.getone().value == b"after"
        finally:
            nodes.container("n1").start()


@pytest.mark.sample(2)
def test_kafka_clients_work_from_the_host_and_from_a_container(nodes: ComposeCluster) -> None:
    producer = Producer({"bootstrap.servers": nodes.kafka_addresses["n2"]})
    producer.produce("from-kafka", b"one")
    assert producer.flush(30) == 0
    brokers = producer.list_topics(timeout=30).brokers.values()
    assert {f"{each.host}:{each.port}" for each in brokers} == set(nodes.kafka_addresses.values())
    with Client(nodes.addresses[nodes.wait_for_leader()]) as client:
        assert [record.value for record in client.consumer("from-kafka", end="latest")] == [b"one"]
    # The image has no Kafka client: this is a Metadata request of version 1, for no topics.
    program = """
import socket, struct, sys
with socket.create_connection(("n2", 9092), 30) as connection, connection.makefile("rb") as response:
    connection.sendall(struct.pack(">ihhihi", 14, 3, 1, 0, -1, 0))
    sys.stdout.buffer.write(response.read(int.from_bytes(response.read(4))))
"""
    response = nodes.container("n1").exec_run(["python3", "-c", program]).output
    assert [name for name in NODES if name.encode() + (9092).to_bytes(4) not in response] == []


def is_ready(address: str) -> bool:
    return fetch(address, "/readyz").status == 200


def names_published(address: str, nodes: ComposeCluster) -> bool:
    named = {node["node_id"]: node["http_address"] for node in fetch(address, "/status").json["nodes"]}
    return named == {name: at.replace("127.0.0.1", "localhost") for name, at in nodes.http_addresses.items()}


def test_the_status_page_is_published_on_loopback(nodes: ComposeCluster) -> None:
    nodes.wait_for_leader()
    for address in nodes.http_addresses.values():
        eventually(partial(is_ready, address), f"{address} is ready")
        # A node that is slow to answer has no address there for a moment.
        eventually(partial(names_published, address, nodes), "links that a browser outside can follow")


def test_what_was_acknowledged_survives_the_death_of_the_leaders_container(nodes: ComposeCluster) -> None:
    nodes.replica("n1").create_topic("killed")
    leader = nodes.wait_for_leader()
    others = [name for name in NODES if name != leader]
    with Load("load", [nodes.addresses[name] for name in others], "killed") as load:
        load.wait_for_more()
        nodes.container(leader).kill()
        assert nodes.wait_for_leader(others) in others
        load.wait_for_more()
        nodes.container(leader).start()
        nodes.wait_until_healthy(NODES)
        promised = load.finish()
    for name in NODES:
        check_replica(nodes.replica(name), "killed", promised)


def test_a_node_that_loses_its_network_catches_up_when_it_is_back(nodes: ComposeCluster) -> None:
    nodes.replica("n1").create_topic("cut-off")
    leader = nodes.wait_for_leader()
    others = [name for name in NODES if name != leader]
    with Load("load", [nodes.addresses[name] for name in others], "cut-off") as load:
        load.wait_for_more()
        nodes.cut_off(leader)
        assert nodes.wait_for_leader(others) in others
        load.wait_for_more()
        nodes.connect_again(leader)
        nodes.wait_for_leader()
        promised = load.finish()
    for name in NODES:
        check_replica(nodes.replica(name), "cut-off", promised)


@pytest.mark.sample(2)
def test_nodes_that_come_back_with_other_addresses_are_found_again(nodes: ComposeCluster) -> None:
    """Two nodes swap addresses but keep their names; the others soon resolve the names again."""
    nodes.replica("n1").create_topic("moved")
    leader = nodes.wait_for_leader()
    moved = [name for name in NODES if name != leader]
    before = {name: nodes.address(name) for name in moved}
    with Load("load", [nodes.addresses[name] for name in NODES], "moved") as load:
        load.wait_for_more()
        for name in moved:
            nodes.cut_off(name)
        # The engine gives the lowest free address: the node with the highest one comes first.
        for name in sorted(moved, key=lambda name: ip_address(before[name]), reverse=True):
            nodes.connect_again(name)
        assert {name: nodes.address(name) for name in moved} != before, "the engine gave the same again"
        nodes.wait_for_leader()
        load.wait_for_more()
        promised = load.finish()
    for name in NODES:
        check_replica(nodes.replica(name), "moved", promised)


@pytest.mark.sample(4)
def test_commands_reach_every_node_through_a_follower(nodes: ComposeCluster, tmp_path: Path) -> None:
    leader = nodes.wait_for_leader()
    address = next(nodes.addresses[name] for name in NODES if name != leader)
    run = partial(cli, address)
    with Client(address) as client:
        for name in NODES:
            assert {each.key: each.value for each in client.settings(name)}["node_id"] == name
    assert "on 3 nodes: all equal" in run("verify")
    run("backup", "create", str(tmp_path / "backup"))
    run("debug", "bundle", str(tmp_path / "bundle.zip"))
    with zipfile.ZipFile(tmp_path / "bundle.zip") as bundle:
        assert {f"{name}/log.txt" for name in NODES} <= set(bundle.namelist())
    assert nodes.container(leader).exec_run(["python3", "-c", "import boto3"]).exit_code == 0
