"""The members with Kafka's consumer protocol that chaos runs."""

import asyncio
import random
from contextlib import suppress

from quorumlog.client import AsyncClient, QuorumlogError
from tests.explore.chaos.incremental_clients import GROUP, IncrementalGroup
from tests.explore.chaos.transactional_clients import over_tcp
from tests.support.waiting import NeverHappened, until


class ShortLives(random.Random):
    """Each member would die after a second, before its slow callback has taken its partitions."""

    def uniform(self, low, high):
        return low or 0.05

    def random(self):
        return 0.9

    def choice(self, options):
        return options[-1]


async def test_an_early_death_does_not_leave_the_group_without_partitions(quorumlog_kafka):
    dice = ShortLives()
    clients = over_tcp({"n1": quorumlog_kafka.bootstrap_servers}, dice, print)
    group = IncrementalGroup(clients, dice, safe_s=40)
    async with AsyncClient(quorumlog_kafka.servers) as client, asyncio.TaskGroup() as tasks:
        await group.create_topic(client)
        working = tasks.create_task(group.work(awaits_assignment=True))
        try:
            await until(lambda: group.counts["died"], "a member has taken partitions and died")
        except NeverHappened as error:
            error.add_note(f"calls: {group.outcomes}; counts: {group.counts}; problems: {group.problems[:3]}")
            with suppress(QuorumlogError):  # the group may not exist
                error.add_note(f"the node's view: {await client.describe_group(GROUP)}")
            raise
        working.cancel()
    assert group.counts["taken"]
    assert not group.problems
