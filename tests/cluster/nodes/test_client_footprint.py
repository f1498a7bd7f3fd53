"""What a client that only writes costs the nodes. A fleet multiplies it; see bench/cases/fleet.py."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from bench.footprint import connections, unary_calls
from quorumlog import Client
from tests.support.waiting import eventually, stays
from tests.support.web import fetch

# The nodes also call each other, about once a second. Rounding the calls per client down leaves that out.
CLIENTS = 30


@pytest.mark.long
def test_a_writer_needs_few_calls_and_connections(start_cluster):
    cluster = start_cluster(settings={"http.listen": "127.0.0.1:0"})
    http = {node.node_id: node.wait_until_serving()["http_address"] for node in cluster}
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("orders")
        cluster.wait_until_applied(max(node.commit_index for node in client.status().nodes))

    def leader():
        """Read the metrics, since a status request would count."""
        leaders = (node for node in http if "\nquorumlog_is_leader 1" in fetch(http[node], "/metrics").text)
        return next(leaders, None)

    def check_calls(before, most):
        calls = unary_calls(http.values()) - before
        assert calls.total() // CLIENTS <= most, f"{CLIENTS} clients made {calls}"

    others = connections()

    def has_few_connections():
        return CLIENTS <= len(connections() - others) <= 3 * CLIENTS

    with ExitStack() as stack:
        before = unary_calls(http.values())
        producers = []
        for _ in range(CLIENTS):
            client = stack.enter_context(Client(cluster.bootstrap_servers))
            producers.append(stack.enter_context(client.producer()))
            producers[-1].send("orders", b"first")
        check_calls(before, 4)

        eventually(has_few_connections, "each client has at most 3 connections")
        stays(has_few_connections, "each client has at most 3 connections")

        # No write is in flight during the election, whose length would decide the number of retries.
        killed = eventually(leader, "a node leads")
        del http[killed]
        before = unary_calls(http.values())
        cluster.kill(killed)
        eventually(leader, "another node leads")
        for producer in producers:
            producer.send("orders", b"second")
        check_calls(before, 3)
