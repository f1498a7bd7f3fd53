"""Every node describes a queue with the figures that only the leader has."""

import pytest

from quorumlog.client import Client
from tests.support.waiting import eventually


@pytest.mark.slow
@pytest.mark.simulated(count=2)
def test_a_follower_asks_the_leader_and_responds_without_one(cluster):
    with cluster.client() as client:
        client.create_topic("mails")
        with client.queue("mails", group="q") as queue:
            queue.send(b"fails")
            queue.next_job().nack(delay="1h")
        nodes = {each.role: each for each in client.status().nodes}
        with Client(nodes["follower"].client_address, discovery=False) as pinned:
            assert pinned.describe_group("q", consistency="linearizable").queue.delayed == 1
            cluster.kill(nodes["leader"].node_id)
            eventually(lambda: pinned.describe_group("q").queue.delayed is None)
