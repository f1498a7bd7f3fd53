"""A linearizable read returns all records acknowledged before it began, or fails."""

import asyncio
import itertools

import pytest

from quorumlog.client import AsyncClient, Client, Unavailable
from tests.support.simulated.load import Load

pytestmark = pytest.mark.slow


def pinned(connect, cluster, node_id, **options):
    """A client that only this node serves, and that knows nothing of the writer."""
    return connect(cluster.address(node_id), discovery=False, require_leader=False, **options)


def test_any_node_shows_all_records_that_were_just_acknowledged(cluster):
    topic, writer = cluster.topic(), cluster.client()
    for node_id in cluster.node_ids:
        with pinned(Client, cluster, node_id) as reader:
            for _ in range(10):
                written = writer.append(topic, b"value")
                assert reader.end_offsets(topic, consistency="linearizable") == {0: written.offset + 1}


async def test_a_leader_that_slept_through_an_election_does_not_respond_from_the_past(cluster):
    topic, writer = cluster.topic(), cluster.client()
    for _ in range(3):
        async with pinned(AsyncClient, cluster, sleeper := cluster.wait_leader()) as reader:
            await reader.end_offsets(topic)
            cluster.pause(sleeper)
            written = writer.append(topic, b"new")
            ends = asyncio.gather(*(reader.end_offsets(topic, consistency="linearizable") for _ in range(20)))
            await asyncio.sleep(0.1)  # the requests arrive, and wait for the node
            cluster.resume(sleeper)
            assert await ends == [{0: written.offset + 1}] * 20


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_node_without_a_majority_says_that_it_cannot_know(cluster, role):
    topic = cluster.topic()
    cluster.wait_caught_up()
    left = cluster.wait_leader() if role == "leader" else cluster.followers()[0]
    with pinned(Client, cluster, left, request_timeout_ms=2_000) as reader:
        for node_id in set(cluster.node_ids) - {left}:
            cluster.pause(node_id)
        assert reader.end_offsets(topic, consistency="committed") == {0: 0}
        with pytest.raises(Unavailable, match="no majority confirmed"):
            reader.end_offsets(topic, consistency="linearizable")


def test_a_reader_that_changes_replicas_never_sees_the_log_go_back(cluster):
    """With its token a session reads forward, on nodes that lag, and while leadership moves."""
    load, reader, ends = Load(cluster), cluster.client(), []
    for number, node_id in zip(range(60), itertools.cycle(cluster.node_ids)):
        if number % 20 == 10:
            cluster.client().transfer_leadership()
        if number % 20 == 15:
            cluster.heal()
            cluster.slow_link(cluster.followers()[0], 0.1)
        ends.append(reader.read_many(load.topic, 0, 1, from_node=node_id, consistency="session").end_offset)
    load.finish()
    assert ends == sorted(ends)
    assert ends[0] < ends[-1]
