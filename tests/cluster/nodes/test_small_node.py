"""A node with less than the minimum of memory."""

from quorumlog.client import Client


def test_it_warns_and_accepts_a_request_above_its_budget(start_cluster):
    cluster = start_cluster(1, serving=False)
    cluster["n1"].environment["QUORUMLOG_LIMITS__MEMORY"] = "100MB"
    cluster.start()
    cluster.wait_for_leader()
    assert "the memory limit is 100 MB, below the minimum of 256 MB" in cluster["n1"].log_text()
    with Client(cluster.servers) as client:
        client.create_topic("t", 10)
        with client.transaction() as transaction:
            for partition in range(10):
                transaction.send("t", bytes(1_000_000), partition=partition)
        assert len(list(client.consumer("t", end="latest"))) == 10
