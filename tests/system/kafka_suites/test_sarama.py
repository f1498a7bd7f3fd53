"""sarama shares no code with librdkafka or the Python clients, and picks its versions from a setting."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.system.kafka_suites.downloads import CACHE, go_with_sarama, on_request, run

pytestmark = on_request


@pytest.fixture(scope="module")
def scenario():
    go, sources = go_with_sarama()
    variables = {
        "GO111MODULE": "off",
        "GOPATH": str(sources),
        "CGO_ENABLED": "0",
        "GOCACHE": str(CACHE / "go-cache"),
    }
    run(
        go,
        "build",
        "-o",
        CACHE / "scenario",
        Path(__file__).with_name("scenario.go"),
        env=os.environ | variables,
    )
    return CACHE / "scenario"


@pytest.mark.parametrize("version", ["1.1.0", "2.1.0", "2.8.0", "3.9.0"])
def test_sarama_produces_and_consumes_through_a_leader_kill(quorumlog_kafka_cluster, scenario, version):
    cluster, pipe = quorumlog_kafka_cluster, subprocess.PIPE
    command = ["timeout", "120", scenario, cluster.bootstrap_servers, "orders", version]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as program:
        assert program.stdout.readline() == "kill\n"
        cluster.kill(cluster.wait_leader())
        assert program.communicate("\n")[0] == "200 records\n"
    assert cluster.client().describe_group("orders").lag == 0
