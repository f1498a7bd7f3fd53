"""Faults that leave a node without a leader, while Kafka clients can still reach it.

Each returns once that node knows that it is isolated, and the cluster has a majority again.
"""

from contextlib import contextmanager

from tests.support.kafka.wire import Wire, roles
from tests.support.waiting import eventually


def wait_isolated(cluster, node):
    with Wire(cluster.kafka_address(node)) as wire:
        eventually(
            lambda: wire.call("DescribeQuorum", 1).topics[0].partitions[0].leader_id == -1,
            f"{node} is isolated",
        )


@contextmanager
def only(cluster, survivor):
    """Keep all other nodes down during the block."""
    stopped = [each for each in cluster.node_ids if each != survivor]
    for each in stopped:
        cluster.kill(each)
    wait_isolated(cluster, survivor)
    yield
    cluster.start(*stopped)


def cut_off_a_follower(cluster):
    _, follower = roles(cluster)
    cluster.isolate(follower)
    wait_isolated(cluster, follower)


def cut_off_the_leader(cluster):
    """Its clients stay connected to it, and must find the new leader."""
    leader = cluster.wait_leader()
    cluster.isolate(leader)
    wait_isolated(cluster, leader)


def split_all_nodes(cluster):
    cluster.partition(*[[each] for each in cluster.node_ids])
    for each in cluster.node_ids:
        wait_isolated(cluster, each)
    cluster.heal()


def stop_all_but_the_leader(cluster):
    with only(cluster, roles(cluster)[0]):
        pass


def stop_all_but_a_follower(cluster):
    with only(cluster, roles(cluster)[1]):
        pass


OUTAGES = [
    cut_off_a_follower,
    cut_off_the_leader,
    split_all_nodes,
    stop_all_but_the_leader,
    stop_all_but_a_follower,
]
