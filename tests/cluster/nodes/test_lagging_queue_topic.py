"""A node that has not applied the creation of a queue does not report its delayed jobs as deleted."""

from __future__ import annotations

import pytest

from quorumlog.client import Client, NotCaughtUp, UnknownTopic
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.proto.delays import PREFIX
from tests.support.nodes import StartCluster


def test_a_queue_beyond_the_applied_index_is_not_called_deleted(start_cluster: StartCluster) -> None:
    """A worker counts a permanent error as a failed attempt of the job."""
    with Client(start_cluster(1).bootstrap_servers, request_timeout_ms=1_000) as client:
        client.create_topic("t")
        with pytest.raises(NotCaughtUp):
            client.describe_topic(f"{PREFIX}{1_000_000 << STAMP_BITS}")
        with pytest.raises(UnknownTopic):
            client.describe_topic(f"{PREFIX}{1 << STAMP_BITS}")
