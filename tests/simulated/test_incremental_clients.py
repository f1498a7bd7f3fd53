"""The members with Kafka's consumer protocol that chaos runs."""

import asyncio
import random

import pytest

from tests.explore.chaos.incremental_clients import IncrementalGroup
from tests.explore.chaos.transactional_clients import Clients
from tests.explore.simulation.kafka import dial
from tests.support.waiting import NeverHappened, until

pytestmark = [pytest.mark.slow, pytest.mark.simulated(count=1, kafka=True)]


class ShortLives(random.Random):
    """Each member would die after a second, before its slow callback has taken its partitions."""

    def uniform(self, low, high):
        return low or 0.05

    def random(self):
        return 0.9

    def choice(self, options):
        return options[-1]


async def disturb(cluster, dice):
    """Delay the node, its disk and the client's requests, as a busy machine does."""
    conditions = cluster.node("n1").cluster.conditions
    conditions.network_delay = dice.choice([(0, 0), (0, 1e-4), conditions.network_delay])
    conditions.disk_delay = dice.choice([(0, 0), (0.01, 0.2), conditions.disk_delay])
    for _ in range(dice.choice([0, 3, 10])):
        seconds = dice.choice([0.01, 0.3, 1.0, 2.5]) * dice.random()
        match dice.randrange(4):
            case 0:
                cluster.node("n1").stall(seconds)
            case 1:
                cluster.slow_disk("n1", seconds)
            case 2:
                cluster.slow_clients(delay_s=seconds)
            case 3:
                cluster.lose_responses()
        await asyncio.sleep(dice.random() * seconds)
        cluster.repair_disk("n1")
        cluster.heal()


@pytest.mark.parametrize("number", range(10))
async def test_an_early_death_does_not_leave_the_group_without_partitions(cluster, number):
    async def connect(node_id):
        return dial(cluster.node(node_id))

    dice = ShortLives()
    group = IncrementalGroup(Clients(lambda: ["n1"], connect, dice, print), dice, safe_s=40)
    async with cluster.async_client() as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(disturb(cluster, random.Random(cluster.digest)))
        await group.create_topic(client)
        working = tasks.create_task(group.work(awaits_assignment=True))
        try:
            await until(lambda: group.counts["died"], "a member has taken partitions and died", units=30)
        except NeverHappened as error:
            error.add_note(f"calls: {group.outcomes}; counts: {group.counts}; problems: {group.problems[:3]}")
            raise
        working.cancel()
    assert group.counts["taken"]
    assert not group.problems
