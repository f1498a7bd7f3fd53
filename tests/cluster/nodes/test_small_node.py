"""A node with less than the minimum of memory, or with more calls than it runs at once."""

import grpc
import pytest

from quorumlog.client import Client
from quorumlog.proto import records_pb2, records_pb2_grpc


def test_it_warns_and_accepts_a_request_above_its_budget(start_cluster):
    cluster = start_cluster(1, serving=False)
    cluster["n1"].environment["QUORUMLOG_LIMITS__MEMORY"] = "100MB"
    cluster.start()
    cluster.wait_for_leader()
    assert "100 MB, below the minimum of 256 MB" in cluster["n1"].log_text()
    with Client(cluster.servers) as client:
        client.create_topic("t", 10)
        with client.transaction() as transaction:
            for partition in range(10):
                transaction.send("t", bytes(1_000_000), partition=partition)
        assert len(list(client.consumer("t", end="latest"))) == 10


@pytest.mark.long
def test_calls_beyond_the_streams_of_a_connection_only_wait(start_cluster):
    cluster = start_cluster(1)
    with Client(cluster.servers) as client:
        client.create_topic("t")
    request = records_pb2.ProduceRecordsRequest(topic="t", records=[{"value": b"a"}])
    with grpc.insecure_channel(cluster["n1"].client_address) as channel:
        produce = records_pb2_grpc.RecordsStub(channel).Produce
        produce(request, timeout=60)
        calls = [produce.future(request, timeout=60) for _ in range(2000)]
        assert sorted(each.result().positions[0].offset for each in calls) == list(range(1, 2001))
