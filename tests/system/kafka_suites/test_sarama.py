"""sarama shares no code with librdkafka or the Python clients, and picks its versions from a setting."""

import os
import subprocess
from pathlib import Path

import pytest

from quorumlog.proto.kafka.compression import LZ4
from quorumlog.proto.kafka.records import encode_record
from tests.support.kafka.outages import OUTAGES
from tests.support.kafka.wire import Wire, batch
from tests.support.lz4_frames import frame_of_0_8_0
from tests.system.kafka_suites.downloads import CACHE, go_with_sarama, on_request, run

pytestmark = on_request


def built(name):
    go, sources = go_with_sarama()
    variables = {
        "GO111MODULE": "off",
        "GOPATH": str(sources),
        "CGO_ENABLED": "0",
        "GOCACHE": str(CACHE / "go-cache"),
    }
    run(go, "build", "-o", CACHE / name, Path(__file__).with_name(f"{name}.go"), env=os.environ | variables)
    return CACHE / name


@pytest.fixture(scope="module")
def scenario():
    return built("scenario")


def test_sarama_reads_lz4_batches_that_a_node_has_rewritten(quorumlog_kafka):
    value = b"one espresso, please; " * 20
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.create("orders")
        wire.produce("orders", batch(value, value, value, codec=LZ4))
        wire.produce("orders", batch(b"", codec=LZ4, packed=frame_of_0_8_0(encode_record(0, 0, None, value))))
    reading = "timeout", "60", built("read_topic"), quorumlog_kafka.bootstrap_servers, "orders"
    assert run(*reading).split() == ["0", "1", "2", "3"]
    quorumlog_kafka.client().redact("orders", 0, 1)
    assert run(*reading).split() == ["0", "2", "3"]


@pytest.mark.parametrize("version", ["1.1.0", "2.1.0", "2.8.0", "3.9.0"])
def test_sarama_produces_and_consumes_through_a_leader_kill(quorumlog_kafka_cluster, scenario, version):
    produce_and_consume(
        quorumlog_kafka_cluster, scenario, version, lambda nodes: nodes.kill(nodes.wait_leader())
    )


@pytest.mark.parametrize("fault", OUTAGES)
def test_sarama_produces_and_consumes_beside_an_isolated_node(quorumlog_kafka_cluster, scenario, fault):
    produce_and_consume(quorumlog_kafka_cluster, scenario, "3.9.0", fault)


def produce_and_consume(cluster, scenario, version, fault):
    pipe = subprocess.PIPE
    command = ["timeout", "120", scenario, cluster.bootstrap_servers, "orders", version]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as program:
        assert program.stdout.readline() == "fault\n"
        fault(cluster)
        assert program.communicate("\n")[0] == "200 records\n"
    assert cluster.client().describe_group("orders").lag == 0
