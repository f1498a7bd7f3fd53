"""`quorumlog doctor` finds the configurations in which Kafka clients connect and then get nothing."""

import json

import pytest

from quorumlog.command.main import main
from tests.support.nodes import NodeCluster, free_ports


def kafka_checks(cluster, capfd):
    capfd.readouterr()
    main(["doctor", "-s", ",".join(cluster.bootstrap_servers), "-o", "json"])
    printed = json.loads(capfd.readouterr().out)
    return {each["subject"]: each for each in printed["checks"] if each["name"] == "kafka"}


@pytest.mark.long
def test_a_node_without_a_listener_or_with_a_wrong_address(tmp_path, capfd):
    first, second, closed = (f"127.0.0.1:{port}" for port in free_ports(3))
    with NodeCluster(tmp_path, 3) as cluster:
        cluster["n1"].environment = {"QUORUMLOG_KAFKA__LISTEN": first}
        cluster["n2"].environment = {"QUORUMLOG_KAFKA__LISTEN": second, "QUORUMLOG_KAFKA__ADVERTISED": closed}
        cluster.start()
        cluster.wait_for_leader()
        outcomes = {name: each["outcome"] for name, each in kafka_checks(cluster, capfd).items()}
    assert outcomes == {"n1": "ok", "n2": "warning", "n3": "failed"}
