"""The nodes of the public Kafka fixtures end with this folder: idle, they would slow all later tests down."""

import pytest

from quorumlog.testing import plugin

_quorumlog_kafka_node = pytest.fixture(scope="package")(plugin._quorumlog_kafka_node.__wrapped__)
_quorumlog_kafka_nodes = pytest.fixture(scope="package")(plugin._quorumlog_kafka_nodes.__wrapped__)
