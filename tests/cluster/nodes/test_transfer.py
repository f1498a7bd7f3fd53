"""A leader that gets SIGTERM transfers its leadership first."""

from __future__ import annotations

import re
from collections import defaultdict

from quorumlog.client import Client
from tests.support.load import Load, check_replica
from tests.support.nodes import NodeCluster
from tests.support.waiting import eventually

TOPIC = "events"

_LEADS = re.compile(r"became leader in term (\d+)")


def test_a_leader_that_is_stopped_hands_over_first(cluster: NodeCluster) -> None:
    """Each in turn, when the check says that it is safe; no election by silence."""
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load, Client(cluster.bootstrap_servers) as client:
        load.wait_for_more()
        for node in cluster:
            eventually(lambda: client.check_stop(node.node_id).safe, f"{node.node_id} may be stopped")  # noqa: B023
            led = cluster.wait_for_leader() == node.node_id
            term = max(leaders_by_term(cluster))
            node.stop()
            assert ("transferred leadership to" in node.log_tail()) is led
            assert max(leaders_by_term(cluster)) == term + led
            cluster.start(node.node_id)
            load.wait_for_more()
        promised = load.finish()
    for node in cluster:
        check_replica(cluster.replica(node.node_id), TOPIC, promised)


def leaders_by_term(cluster: NodeCluster) -> dict[int, set[str]]:
    """The leader of each term, from the logs of all nodes."""
    leaders: dict[int, set[str]] = defaultdict(set)
    for node in cluster:
        for term in _LEADS.findall(node.log_text()):
            leaders[int(term)].add(node.node_id)
    return dict(leaders)
