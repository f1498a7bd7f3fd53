"""The nodes of the public Kafka fixtures end with this folder: idle, they would slow all later tests down.

A Fetch response may end at the end of a segment. Many tests here write a few batches to the shared node and
expect them in one response, so only a test's own redaction may make that node start a segment.
"""

import pytest

from quorumlog.testing import plugin
from quorumlog.testing.kafka import KafkaCluster
from tests.support.waiting import eventually
from tests.support.web import fetch

_NEVER_FULL = {"log.segment_bytes": "2GiB", "log.segment_entries": 10_000_000}

_quorumlog_kafka_nodes = pytest.fixture(scope="package")(plugin._quorumlog_kafka_nodes.__wrapped__)


@pytest.fixture(scope="package")
def _quorumlog_kafka_node(tmp_path_factory):
    with KafkaCluster(tmp_path_factory.mktemp("quorumlog-kafka"), 1, settings=_NEVER_FULL) as cluster:
        yield cluster


@pytest.fixture
def quorumlog_kafka(quorumlog_kafka):
    """The public fixture, once the cleaner has erased what earlier tests redacted. That starts a segment."""
    address = quorumlog_kafka.http_address(quorumlog_kafka.node_ids[0])
    eventually(
        lambda: "quorumlog_redacted_records 0.0" in fetch(address, "/metrics").text.splitlines(),
        "earlier redactions are erased",
    )
    return quorumlog_kafka
