"""Peer addresses that change, or that an operator gets wrong."""

from __future__ import annotations

import asyncio
import dataclasses
from contextlib import closing

import pytest

from quorumlog.client import Client
from quorumlog.client.base import errors
from quorumlog.command.doctor.evidence import collect
from quorumlog.command.shell.connection import Destination
from tests.support.cluster.operator import run
from tests.support.nodes import NodeCluster, free_ports
from tests.support.waiting import eventually


def move(cluster: NodeCluster, *names: str) -> None:
    """Restart nodes at new peer addresses, which only their own configurations name."""
    nodes = [cluster[name] for name in names]
    for node, port in zip(nodes, free_ports(len(nodes)), strict=True):
        node.stop()
        old, new = node.peer_address, f"127.0.0.1:{port}"
        node.addresses = dataclasses.replace(node.addresses, peer=new)
        for each in nodes:
            each.config.write_text(each.config.read_text().replace(old, new))
    cluster.start(*names)
    cluster.wait_for_leader()


@pytest.mark.long
def test_a_moved_node_is_reported_until_its_address_is_set(cluster: NodeCluster) -> None:
    old = cluster["n1"].peer_address
    move(cluster, "n1")
    new = cluster["n1"].peer_address
    remedy = f"quorumlog cluster set-address n1 {new}"
    assert remedy in cluster["n1"].log_text()
    assert remedy in run(cluster, "doctor").stdout
    with Client(cluster.bootstrap_servers) as client:
        eventually(lambda: remedy in client.check_stop("n2").reason, "check-stop names the remedy")
        assert not client.check_stop("n2").safe
        with pytest.raises(errors.MembershipRefused, match=f"configured address is {new}"):
            client.set_member_address("n1", old)
        with pytest.raises(errors.UnknownNode):
            client.set_member_address("n9", new)
        client.transfer_leadership("n1")  # the leader changes its own address
        before = client.members()[0]
        assert client.set_member_address("n1", new)[0] == dataclasses.replace(before, peer_address=new)
        eventually(lambda: client.check_stop("n2").safe, "n2 can be stopped")


@pytest.mark.long
def test_nodes_that_have_all_moved_elect_a_leader_and_take_the_new_addresses(cluster: NodeCluster) -> None:
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("t")
    move(cluster, "n1", "n2", "n3")
    with Client(cluster.bootstrap_servers) as client:
        for node in cluster:
            members = client.set_member_address(node.node_id, node.peer_address)
    assert [each.peer_address for each in members] == [node.peer_address for node in cluster]


@pytest.mark.long
def test_doctor_probes_every_internal_address_if_one_responds(start_cluster):
    """In a container, the published address of its own node can respond, while those of the others do not."""
    cluster = start_cluster(serving=False)
    ports = iter(free_ports(6))
    for node in cluster:
        listen, closed = (f"127.0.0.1:{next(ports)}" for _ in range(2))
        external = listen if node.node_id == "n1" else closed
        addresses = {"client.external_listen": listen, "client.external": external}
        node.configure(cluster._nodes.settings_of(node.node_id) | addresses)
    cluster.start()
    cluster.wait_for_leader()
    by_name = cluster["n1"].client_address.replace("127.0.0.1", "localhost")
    evidence = asyncio.run(collect(Destination(by_name)))
    reached = {probe.address for probe in evidence.probes if probe.node is not None}
    assert reached >= {node.client_address for node in cluster}


@pytest.mark.long
def test_adding_a_voters_address_under_another_name_does_not_disturb_it(cluster: NodeCluster) -> None:
    voter = cluster[cluster.followers()[0]]
    with Client(cluster.bootstrap_servers) as client:
        with pytest.raises((errors.MembershipRefused, errors.OutcomeUnknown)):
            client.add_member("n4", voter.peer_address.replace("127.0.0.1", "localhost"), timeout_ms=1500)
        refused = eventually(lambda: (peer := client.status().peer("n4")) and peer.refused, "n4 is refused")
        assert refused == f"'n4' was dialled, but node {voter.node_id!r} answered"
    assert "refuses this node" not in voter.log_text()


@pytest.mark.long
def test_status_through_a_removed_node_does_not_say_that_writes_fail(cluster: NodeCluster) -> None:
    removed = cluster.wait_for_leader()
    left = cluster.followers()
    with Client(cluster.bootstrap_servers) as client:
        client.remove_member(removed)
    eventually(lambda: (own := cluster.status(removed)) and own.not_voting, "the node learns of its removal")
    with closing(Client(cluster[removed].client_address)) as client:  # connect() would wait for a leader
        eventually(lambda: client.status().leader_id in left, "the status names the leader")
    for name in left:
        cluster[name].kill()
    for command in (("cluster", "status"), ("doctor",)):
        result = run(cluster, *command)
        assert "writes fail" not in result.stdout + result.stderr
        assert "add a cluster member to --servers" in result.stdout + result.stderr
