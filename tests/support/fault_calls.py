"""The table of fault calls. Each check holds for a proxied cluster of processes and for one of containers."""

import re

import pytest

from quorumlog.client import Client, QuorumlogError
from tests.support.waiting import eventually


def responding(cluster):
    def responds(node_id):
        try:
            with Client(
                address := cluster.address(node_id),
                require_leader=False,
                connect_timeout_ms=1_000,
                discovery=False,
            ) as client:
                return client.status(local=True, node=address).node(node_id).reachable
        except QuorumlogError:
            return False

    return set(filter(responds, cluster.node_ids))


def followers(cluster):
    return sorted(set(cluster.node_ids) - {cluster.wait_leader()})


def a_bare_start_restarts_the_stopped_nodes_and_leaves_the_others(cluster):
    stopped, paused = followers(cluster)
    cluster.kill(stopped)
    cluster.pause(paused)
    cluster.start()
    assert [node.node_id for node in cluster._nodes if node.is_paused] == [paused]
    cluster.resume(paused)
    eventually(lambda: responding(cluster) == set(cluster.node_ids), "all nodes respond")


def stop_ends_a_paused_node_whose_log_remains(cluster):
    node_id = followers(cluster)[0]
    cluster.pause(node_id)
    cluster.stop(node_id)
    assert node_id not in responding(cluster)
    _, *logs = re.split(r"(?m)^--- n\d ---$", cluster.logs())
    assert [each in log for each, log in zip(cluster.node_ids, logs, strict=True)] == [True] * 3


def a_call_that_has_nothing_to_do_does_nothing(cluster):
    node_id = followers(cluster)[0]
    cluster.start(node_id)
    cluster.resume(node_id)
    for call in (cluster.pause, cluster.pause, cluster.kill, cluster.kill, cluster.stop, cluster.pause):
        call(node_id)
    cluster.start(node_id, node_id)
    cluster.wait_caught_up()
    eventually(lambda: node_id in responding(cluster), "it responds")


def an_unknown_node_is_a_value_error(cluster):
    faults = "kill stop start pause resume isolate cut_clients slow_clients lose_responses"
    for name in (*faults.split(), "address", "http_address", "kafka_address"):
        with pytest.raises(ValueError, match="n9"):
            getattr(cluster, name)("n9")
    with pytest.raises(ValueError, match="n9"):
        cluster.partition({"n1"}, {"n9"})


def overlapping_groups_are_a_value_error_and_cut_nothing(cluster):
    for groups in ([{"n1", "n2"}, {"n2", "n3"}], [{"n2"}, cluster.node_ids]):
        with pytest.raises(ValueError, match="n2"):
            cluster.partition(*groups)
    cluster.topic()
    cluster.wait_caught_up()


FAULT_CALLS = {
    check.__name__: check
    for check in (
        a_bare_start_restarts_the_stopped_nodes_and_leaves_the_others,
        stop_ends_a_paused_node_whose_log_remains,
        a_call_that_has_nothing_to_do_does_nothing,
        an_unknown_node_is_a_value_error,
        overlapping_groups_are_a_value_error_and_cut_nothing,
    )
}
