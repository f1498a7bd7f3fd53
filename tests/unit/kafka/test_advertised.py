"""The address that Kafka clients are told to connect to."""

import pytest

from quorumlog.node.config.node_config import ConfigError
from tests.support.node.config import MINIMAL, load


def test_a_wildcard_listener_needs_an_advertised_address(tmp_path):
    flags = "--kafka-listen", "0.0.0.0:9092", "--insecure-plaintext", "true"
    with pytest.raises(ConfigError, match=r"kafka\.advertised"):
        load(tmp_path, MINIMAL, *flags)
    (endpoint,) = load(
        tmp_path, MINIMAL, *flags, "--kafka-advertised", "broker.example:19092"
    ).kafka.endpoints
    assert str(endpoint.advertised) == "broker.example:19092"
