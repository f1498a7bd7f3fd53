"""Conditional appends race with each other and with plain writers, while the leader changes."""

import asyncio
import itertools
from collections import Counter
from contextlib import suppress

import pytest

from quorumlog.client import GuardFailed, OutcomeUnknown, ProducerRecord, Unavailable
from tests.support.waiting import until

pytestmark = pytest.mark.slow
SHARED, OWN = b"shared", b"own"


class Race:
    """Each conditional record's value has a number of its own, and the offset that it expects to follow."""

    def __init__(self, topic):
        self.topic, self.is_over = topic, False
        self.stored, self.refused, self.counts = [], [], Counter()
        self._numbers = itertools.count()

    async def update(self, client, key):
        may_conflict = key == SHARED
        while not self.is_over:
            try:
                newest = await client.read_last(self.topic, key)
                value = b"%d after %d" % (next(self._numbers), -1 if newest is None else newest.offset)
                await client.append(self.topic, value, key=key, if_unchanged=newest)
            except GuardFailed:
                assert may_conflict, "writers of other keys have failed a condition"
                self.refused.append(value)
            except (OutcomeUnknown, Unavailable):
                may_conflict = True  # with its own record
            else:
                self.stored.append(value)
                self.counts[key] += 1

    async def write(self, client, others):
        """Write the shared key without a condition, among so many records of other keys."""
        records = [ProducerRecord(b"plain", b"%d" % each) for each in range(others)]
        records.insert(others // 2, ProducerRecord(b"plain", SHARED))
        async with client.producer() as producer:
            while not self.is_over:
                with suppress(OutcomeUnknown, Unavailable):
                    await producer.send_records(self.topic, records)
                    self.counts[others] += 1
                await self.progress(SHARED, by=1)  # or no conditional append would ever win

    async def progress(self, *writers, by):
        goals = {each: self.counts[each] + by for each in writers}
        await until(lambda: self.is_over or all(self.counts[each] >= goals[each] for each in goals))


@pytest.mark.parametrize("fault", ["kill", "isolate", "transfer"])
async def test_racing_conditional_appends_lose_no_update_through_failovers(cluster, fault):
    race = Race(cluster.topic(partitions=2))
    async with cluster.async_client() as first, cluster.async_client() as second:
        async with asyncio.TaskGroup() as tasks:
            for client, key in (first, SHARED), (first, SHARED), (second, SHARED), (second, OWN):
                tasks.create_task(race.update(client, key))
            for others in 0, 500:
                tasks.create_task(race.write(second, others))
            for _ in range(2):
                await race.progress(SHARED, OWN, 0, 500, by=5)
                if fault == "transfer":
                    await first.transfer_leadership()
                else:
                    getattr(cluster, fault)(await cluster.leader())
                await race.progress(SHARED, OWN, 0, 500, by=5)
                (cluster.start if fault == "kill" else cluster.heal)()
            race.is_over = True
        async with first.consumer(race.topic, end="latest", consistency="linearizable") as consumer:
            records = [each async for each in consumer if each.key in (SHARED, OWN)]

    newest = {SHARED: -1, OWN: -1}
    for record in records:
        assert record.value == b"plain" or record.value.endswith(b" after %d" % newest[record.key])
        newest[record.key] = record.offset
    values = Counter(each.value for each in records)
    assert {values[each] for each in race.stored} == {1}
    assert {values[each] for each in race.refused} == {0}
