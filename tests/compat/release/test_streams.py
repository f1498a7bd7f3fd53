"""Streams that send ahead, in a cluster that still has a node of the last release."""

import pytest

from quorumlog.client import Client
from quorumlog.proto.service_pb2_grpc import LogStub
from tests.compat.previous.build import released_build
from tests.support.node.requests import request_of
from tests.support.records import TIMEOUT_S, Records, values, write
from tests.support.releases import lead

pytestmark = pytest.mark.slow


def test_either_release_may_lead(start_cluster):
    def offsets(records, part):
        return [
            each.positions[0].offset for each in records.stub.ProduceStream(iter(part), timeout=TIMEOUT_S)
        ]

    cluster = start_cluster(3, serving=False)
    cluster["n1"].environment.update(released_build().environment)
    cluster.start()
    with (
        Client(cluster.bootstrap_servers) as client,
        Records(cluster["n1"].client_address) as old,
        Records(cluster["n2"].client_address) as new,
    ):
        client.create_topic("orders")
        fields = {"producer_id": new.open(), "pipelined": True}
        requests = [write("orders", b"%d" % n, sequence=n + 1, **fields) for n in range(300)]
        lead(client, "n3")
        assert offsets(old, requests[:20]) == list(range(20))
        assert offsets(new, requests[20:250]) == list(range(20, 250))
        lead(client, "n1")
        assert offsets(new, requests[250:]) == list(range(250, 300))
        assert values(old.read("orders")) == [b"%d" % n for n in range(300)]
        relayed = LogStub(new.channel).ProduceStream(iter([request_of()] * 50), timeout=TIMEOUT_S)
        assert [each.results[0].base_offset for each in relayed] == list(range(300, 350))
