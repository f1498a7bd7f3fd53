"""The endpoint table follows the nodes' status responses."""

from __future__ import annotations

import pytest

from quorumlog.client import ConnectionFailed
from quorumlog.client.connection.address_book import MAX_ENDPOINTS, AddressBook
from quorumlog.client.connection.discovery import Discovery
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto import service_pb2 as pb


def status_of(own, members=(1, 2, 3), port=9650, **fields):
    node = pb.NodeStatus(
        node_id=f"n{own}",
        client_address=f"n{own}:{port}",
        external_address=f"localhost:{own}",
        reachable=True,
    )
    addresses = [
        pb.NodeAddresses(node_id=f"n{n}", client=f"n{n}:{port}", external=f"localhost:{n}") for n in members
    ]
    return pb.StatusResponse(leader_id="n2", nodes=[node], addresses=addresses, **fields)


async def discovered(bootstrap, network):
    """`network` maps each reachable address to the number of the node there."""
    endpoints = AddressBook([bootstrap], lambda: 0.5)

    async def send(request, target, timeout_s):
        if target.address not in network:
            raise ConnectionFailed("refused")
        endpoints.learn_status(status := status_of(network[target.address]), target.address)
        return status

    discovery = Discovery(endpoints, send, 1)
    await discovery.find(1)
    await discovery.probe(endpoints.externals(), 1)
    return discovery, endpoints


async def test_a_client_outside_uses_external_addresses_also_of_a_node_that_starts_later():
    network = {"localhost:1": 1, "localhost:2": 2}
    discovery, endpoints = await discovered("localhost:1", network)
    endpoints.set_leader("n2:9650", "n2")
    assert endpoints.for_write(0, "leader").address == "localhost:2"
    network["localhost:3"] = 3
    await discovery.probe(endpoints.externals(), 1)
    assert {each.address for each in endpoints} == set(network)


async def test_an_external_address_at_which_another_node_responds_is_not_used():
    _, endpoints = await discovered("localhost:1", {"localhost:1": 2})  # inside the container of n2
    assert [endpoints.address_of(f"n{n}") for n in (1, 2, 3)] == ["n1:9650", "n2:9650", "n3:9650"]


async def test_a_client_that_was_given_an_advertised_address_stays_inside():
    _, endpoints = await discovered("n1:9650", {"n1:9650": 1, "localhost:2": 2})
    assert endpoints.address_of("n2") == "n2:9650"


async def test_replaced_nodes_do_not_fill_the_table():
    _, endpoints = await discovered("n1:9650", {"n1:9650": 1})
    for number in range(2, 2 * MAX_ENDPOINTS):
        endpoints.learn_status(status_of(number, (number, number + 1)))
    assert [each.node_id for each in endpoints] == ["n1", f"n{number}", f"n{number + 1}"]


async def test_a_stale_node_neither_removes_nor_moves_a_member():
    _, endpoints = await discovered("n1:9650", {"n1:9650": 1})
    endpoints.learn_status(status_of(1, (1, 2), port=1, stale=True))
    assert [endpoints.address_of(each) for each in ("n2", "n3")] == ["n2:9650", "n3:9650"]


async def test_a_client_behind_a_balancer_stops_trying_the_members_until_one_responds():
    _, book = await discovered("balancer:1", {"balancer:1": 1})
    book.succeeded("balancer:1")
    book.failed("n1:9650", 0)
    assert not book.proxies(), "that may be one sick node"
    book.failed("n2:9650", 0)
    book.set_leader("n3:9650")
    book.failed("balancer:1", 10, silent=True)  # its node has failed, but another connection may work
    assert book.for_write(10, "leader") == Target("balancer:1")
    assert {book.for_reads(10, start)[0] for start in range(4)} == {"balancer:1"}
    assert book.spare_slots("balancer:1") == [1, 2]
    assert "n3:9650" in book.avoided()
    book.succeeded("n3:9650")
    assert book.for_write(10, "leader") == Target("n3:9650", no_forward=True)
    assert book.spare_slots("balancer:1") == []


def test_an_address_that_all_members_advertise_is_shared():
    book, status = AddressBook(["balancer:1"]), status_of(1)
    for each in status.addresses:
        each.client = "balancer:1"
    book.learn_status(status)
    assert not book.member_at("balancer:1")


def test_a_node_is_the_authority_on_its_own_fast_wire():
    book, status = AddressBook(["n1:9650"]), status_of(1)
    status.addresses[1].wire = "n2:9653"
    book.learn_status(status)
    assert book.wire_of("n2") == "n2:9653"
    book.learn_status(status_of(2))
    assert not book.wire_of("n2")


@pytest.mark.parametrize(
    ("network", "leader_id"), [({"alias:1": 2}, ""), ({"alias:1": 2, "n3:9650": 3}, "n2")]
)
async def test_a_node_is_not_its_own_witness_at_another_address(network, leader_id):
    discovery, _ = await discovered("alias:1", network)
    assert await discovery.ask_witness(Target("n2:9650"), "n2", False) == leader_id
