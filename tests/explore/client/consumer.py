"""AsyncConsumer without a group, on an embedded log in virtual time.

It draws the options, and the ways to read: iteration, getone(), getmany(), batches, merged batches, reverse
and up to an end. Reads are cancelled, abandoned, or wait while records arrive. In between come pauses, seeks,
assignments, trims, new partitions, a recreated topic, refusals, and broken or slow streams. In half of
the runs, records may have many headers, or come in small batches with zstd.

Each record must be the next one of its partition, as it was written. Each position must be exact, each error
must have its cause, and the consumer must reach the end.
"""

import asyncio
from unittest.mock import patch

from quorumlog.client.consumer import reading
from tests.explore.client import read_paths
from tests.explore.client.model import Model
from tests.explore.client.read_calls import IDLE_MS, Place, Reader
from tests.explore.client.read_topics import Topics, in_virtual_time

LOOK_S = 0.5  # between the consumer's checks for new partitions


class Program:
    def __init__(self, random, reached):
        self._random, self._reached = random, reached

    async def run(self, log):
        random = self._random
        self._log, self._topics = log, Topics(random, log)
        if random.random() < 0.5:
            self._topics.let_records_grow()
        await self._topics.begin(a=random.choice([2, 3, 5]), b=random.choice([1, 2]))
        for _ in range(3):
            await self._topics.write_backlog()
            await random.choice([self._follow, self._follow, self._follow, self._replay])()

    async def _follow(self):
        random, topics = self._random, self._topics
        self._reader = reader = Reader(
            random, topics, self._log, start=random.choice(["earliest"] * 4 + ["latest"])
        )
        rare = self.read_during_write, self.cancel_read, self.miss_records, self.grow
        rare += self.recreate, topics.trim, reader.assign
        steps = (
            {self.arrive: 4, self.fall_behind: 2, self.interrupt_backlog: 2}
            | topics.faults
            | {each: 1 for each in rare if random.random() < 0.4}
        )
        await self._take_steps(steps)

    async def _replay(self):
        random, topics = self._random, self._topics
        ends = {key: random.randint(each.start, each.end) for key, each in topics.partitions.items()}
        self._reader = Reader(random, topics, self._log, **random.choice([{"reverse": True}, {"end": ends}]))
        await self._take_steps(topics.faults | {self.cancel_read: 1})

    async def _take_steps(self, steps):
        steps |= self._reader.steps
        async with self._reader.consumer:
            for step in self._random.choices(
                list(steps), list(steps.values()), k=self._random.choice([8, 30])
            ):
                await step()
            await self._reader.drain()

    async def arrive(self):
        await self._topics.write()
        await asyncio.sleep(self._random.choice([0, IDLE_MS / 1000]))

    async def read_during_write(self):
        writing = asyncio.create_task(self._topics.write())
        await self._reader.read()
        await writing

    async def cancel_read(self):
        async def cancelled(read):
            task = asyncio.create_task(read)
            for _ in range(self._random.randint(1, 8)):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            self._reached["a read is cancelled"] += task.cancelled()
            return [] if task.cancelled() else task.result()

        await self._reader.read(cancelled)

    async def fall_behind(self):
        await self._reader.fall_behind(self._topics.write_backlog)

    async def interrupt_backlog(self):
        """A pause divides the response that is being read."""
        await self.fall_behind()
        await self._reader.pause()
        await self._reader.resume_all()

    async def miss_records(self):
        """Trim what a partition has not fetched since its seek."""
        await self._reader.consumer.pause()
        for place in self._reader.places.values():
            await self._reader.move(place, self._random.choice(["earliest", "latest"]))
        await self._topics.write_backlog()
        for _ in range(6):  # a trim must pass the end at which a partition has started
            await self._topics.trim()
        await self._reader.resume_all()
        await self._reader.drain()

    async def grow(self):
        reader, topics = self._reader, self._topics
        await reader.resume_all()  # a topic that is paused as a whole gets no new partitions
        await topics.grow("a")
        if reader.is_subscribed:
            added = topics.of("a")[-1]
            reader.places[added.place] = Place(added, 0)
            await topics.write()
            for _ in range(20):
                await asyncio.sleep(LOOK_S)
                if added.place in await reader.consumer.assignment():
                    return
            raise AssertionError(f"the consumer does not notice {added}")

    async def recreate(self):
        await self._topics.recreate("b")
        await self._topics.write()
        await self._reader.follow_recreation("b")


def play(random, reached):
    with patch.object(reading, "LOOK_S", LOOK_S):
        in_virtual_time(Program(random, reached).run)


PATHS = read_paths.CONVERSIONS | read_paths.SPECIAL | {"a read is cancelled": None}
THRESHOLDS = read_paths.THRESHOLDS | read_paths.GROWTH_THRESHOLDS
MODEL = Model("consumer", play, THRESHOLDS, PATHS, gate_runs=60, adjust=read_paths.adjust)
