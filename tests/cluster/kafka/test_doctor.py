"""`quorumlog doctor` finds the configurations in which Kafka clients connect and then get nothing."""

import json

import pytest

from quorumlog.command.main import main
from tests.compat.previous.build import released_build
from tests.support.kafka.wire import Wire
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


@pytest.mark.long
def test_the_log_of_a_release_serves_kafka_clients_only_after_the_upgrade(tmp_path, capfd):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with NodeCluster(tmp_path, 1) as cluster:
        cluster["n1"].environment = dict(released_build("35a39b7").environment)
        cluster.start()
        cluster.replica(cluster.wait_for_leader()).create_topic("orders", 1)
        cluster["n1"].stop()
        cluster["n1"].environment = {"QUORUMLOG_KAFKA__LISTEN": address}
        cluster.start()
        cluster.wait_for_leader()
        cluster.wait_until_applied(cluster.status("n1").log_end)  # until then it does not know its level
        with Wire(address) as wire:
            assert wire.is_closed()
        assert "cluster upgrade" in kafka_checks(cluster, capfd)[""]["advice"]
        assert "cluster upgrade" in cluster["n1"].log_text()
        assert main(["cluster", "upgrade", "-s", cluster.bootstrap_servers[0]]) == 0
        with Wire(address) as wire:
            assert not wire.describe("orders").error_code
