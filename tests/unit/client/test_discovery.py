"""The endpoint table follows the nodes' status responses."""

from __future__ import annotations

from quorumlog.client import ConnectionFailed
from quorumlog.client.connection.discovery import Discovery
from quorumlog.client.connection.endpoints import MAX_ENDPOINTS, Endpoints
from quorumlog.proto import service_pb2 as pb


def status_of(own, members=(1, 2, 3), port=9650, **fields):
    node = pb.NodeStatus(
        node_id=f"n{own}", client_address=f"n{own}:{port}", external_address=f"localhost:{own}"
    )
    addresses = [
        pb.NodeAddresses(node_id=f"n{n}", client=f"n{n}:{port}", external=f"localhost:{n}") for n in members
    ]
    return pb.StatusResponse(leader_id="n2", nodes=[node], addresses=addresses, **fields)


async def discovered(bootstrap, network):
    """`network` maps each reachable address to the number of the node there."""
    endpoints = Endpoints([bootstrap], lambda: 0.5)

    async def fetch_status(address, timeout_s):
        if address not in network:
            raise ConnectionFailed("refused")
        discovery.learn(status := status_of(network[address]), address)
        return status

    discovery = Discovery(endpoints, fetch_status)
    await discovery.find_current(1)
    await discovery.try_external(1)
    return discovery, endpoints


async def test_a_client_outside_uses_external_addresses_also_of_a_node_that_starts_later():
    network = {"localhost:1": 1, "localhost:2": 2}
    discovery, endpoints = await discovered("localhost:1", network)
    endpoints.set_leader("n2:9650", "n2")
    assert endpoints.for_write(0, "leader").address == "localhost:2"
    network["localhost:3"] = 3
    await discovery.try_external(1)
    assert {each.address for each in endpoints} == set(network)


async def test_an_external_address_at_which_another_node_responds_is_not_used():
    _, endpoints = await discovered("localhost:1", {"localhost:1": 2})  # inside the container of n2
    assert [endpoints.address_of(f"n{n}") for n in (1, 2, 3)] == ["n1:9650", "n2:9650", "n3:9650"]


async def test_a_client_that_was_given_an_advertised_address_stays_inside():
    _, endpoints = await discovered("n1:9650", {"n1:9650": 1, "localhost:2": 2})
    assert endpoints.address_of("n2") == "n2:9650"


async def test_replaced_nodes_do_not_fill_the_table():
    discovery, endpoints = await discovered("n1:9650", {"n1:9650": 1})
    for number in range(2, 2 * MAX_ENDPOINTS):
        discovery.learn(status_of(number, (number, number + 1)))
    assert [each.node_id for each in endpoints] == ["n1", f"n{number}", f"n{number + 1}"]


async def test_a_stale_node_neither_removes_nor_moves_a_member():
    discovery, endpoints = await discovered("n1:9650", {"n1:9650": 1})
    discovery.learn(status_of(1, (1, 2), port=1, stale=True))
    assert [endpoints.address_of(each) for each in ("n2", "n3")] == ["n2:9650", "n3:9650"]
