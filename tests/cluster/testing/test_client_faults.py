"""Faults between programs and nodes on processes, and clients that stay behind a proxy of their own."""

from contextlib import ExitStack

import pytest

from quorumlog.client import Client, QuorumlogError, Unavailable
from quorumlog.testing.cluster import LocalCluster
from quorumlog.testing.compose import UnsupportedFault
from tests.support.client_faults import (
    FAULTS,
    QUICK_MS,
    check_child_and_reset,
    check_fault,
    check_slowness,
    connect,
)


@pytest.fixture(scope="module")
def processes(tmp_path_factory):
    directory, settings = tmp_path_factory.mktemp("cluster"), {"http.records": True}
    with LocalCluster(directory, kafka=True, settings=settings, proxied=True) as cluster:
        yield cluster


@pytest.fixture
def cluster(processes):
    yield processes
    processes.reset()


@pytest.mark.sample(3)
@pytest.mark.parametrize("fault", FAULTS)
def test_no_protocol_finds_a_way_around_a_fault(cluster, fault):
    with ExitStack() as stack:
        check_fault(cluster, fault, stack)


@pytest.mark.long
def test_a_cut_of_one_node_reaches_a_child_process_until_the_reset(cluster):
    check_child_and_reset(cluster)


def test_a_slow_path_delays_writes(cluster):
    check_slowness(cluster)


def test_while_packets_vanish_a_program_does_not_notice_that_a_node_has_died(cluster):
    node_id = next(each for each in cluster.node_ids if each != cluster.wait_leader())
    with connect(cluster.http_address(node_id)) as earlier:
        cluster.cut_clients(node_id)
        cluster.kill(node_id)
        with connect(cluster.http_address(node_id)) as later:
            for connection in (earlier, later):
                connection.settimeout(0.2)
                with pytest.raises(TimeoutError):
                    connection.recv(1)


@pytest.mark.long
def test_with_tls_the_nodes_advertise_the_proxy_too(tmp_path):
    """The fixture has called the ordinary port first."""
    with LocalCluster(tmp_path, 1, tls=True, proxied=True) as cluster:
        topic, client = cluster.topic(), cluster.client()
        assert [node.client_address for node in client.status().nodes] == [cluster.address("n1")]
        producer = client.producer(delivery_timeout_ms=QUICK_MS)
        cluster.cut_clients(reset=True)
        with pytest.raises(QuorumlogError):
            producer.send(topic, b"around the proxy")


@pytest.mark.long
def test_wrong_arguments_and_a_cluster_without_a_proxy_are_refused(cluster, tmp_path):
    for fault in (cluster.cut_clients, cluster.lose_responses, cluster.slow_clients):
        with pytest.raises(ValueError, match="n9"):
            fault("n9")
    with pytest.raises(ValueError, match="delay_s"):
        cluster.slow_clients()
    with LocalCluster(tmp_path, 1) as plain, pytest.raises(UnsupportedFault):
        plain.cut_clients()


@pytest.mark.long
def test_without_discovery_a_client_uses_only_the_given_address(cluster):
    """It could reach the other nodes, as a client behind Toxiproxy can."""
    leader, topic = cluster.wait_leader(), cluster.topic()
    given, other = (each for each in cluster.node_ids if each != leader)
    with Client(cluster.address(given), discovery=False) as client:
        assert client.append(topic, b"forwarded").offset == 0
        assert len(client.status().nodes) == 3
        with client.consumer(topic, group=topic) as member:
            assert member.getone().value == b"forwarded"
        producer = client.producer(delivery_timeout_ms=QUICK_MS)
        cluster.cut_clients(given, reset=True)
        with pytest.raises(QuorumlogError):
            producer.send(topic, b"around the proxy")
        cluster.heal()
    with Client(cluster.address(given), discovery=False, request_timeout_ms=QUICK_MS) as client:  # noqa: SIM117
        with pytest.raises(Unavailable):
            client.status(local=True, node=cluster.address(other))
