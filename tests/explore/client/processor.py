"""Processors and process(), on an embedded log in virtual time.

Workers of one group start, stop, are cancelled, fail, drop batches, leave loops and are slow, while records
arrive, streams break, and commits or their responses are lost.

Each input must have its result exactly once, in the order of its partition. No worker may get an error, so
neither defence against repeated records may raise a false alarm.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress

import pytest

from quorumlog.client import UncommittedRecords, UnknownGroup
from quorumlog.client.connection.link import lost
from quorumlog.client.consumer.group.partitions import MemberPartitions
from quorumlog.client.transaction.batch_run import BatchRun
from quorumlog.client.transaction.processor import AsyncProcessor
from quorumlog.proto.service_pb2 import TransactRequest
from tests.explore.client import read_paths
from tests.explore.client.model import Model
from tests.explore.client.paths import Path
from tests.explore.client.read_topics import PATIENCE_S, Topics, in_virtual_time

SESSION_MS = 3_000
LONG_S = 1.5 * SESSION_MS / 1000
IDLE_MS = 300


class Crash(Exception):
    """A failure of the application."""


class Program:
    def __init__(self, random, reached):
        self._random, self._reached = random, reached
        self._workers = []
        self._is_calm = False  # no more mishaps
        self._is_slow = False  # the next handler takes longer than a session
        self._outage_s = self._losses = 0

    async def run(self, log):
        random = self._random
        self._log, self._topics = log, (topics := Topics(random, log))
        await topics.begin(a=random.choice([3, 4, 6]))
        await log.create_topic("out", 1)
        self._lose_commits(log._link)
        await topics.write_backlog()
        await self.start()
        steps = {topics.write: 6, topics.write_backlog: 1, self.wait: 8, self.start: 2, self.cancel: 1}
        rare = topics.cut_members, self.end_sessions, self.lose_commit, self.break_off
        steps |= topics.faults | {each: 1.5 for each in rare if random.random() < 0.6}
        for step in random.choices(list(steps), list(steps.values()), k=30):
            await step()
        await self._finish()

    def _lose_commits(self, link):
        call = link.call

        async def call_or_lose(target, request, timeout_s):
            is_commit = isinstance(request, TransactRequest) and request.HasField("commit")
            if not is_commit or not (self._losses or asyncio.get_running_loop().time() < self._outage_s):
                return await call(target, request, timeout_s)
            self._losses = max(0, self._losses - 1)
            if self._random.random() < 0.6:
                await call(target, request, timeout_s)
                self._reached["the response to a commit is lost"] += 1
            raise lost(target.address, "the connection was reset")

        link.call = call_or_lose

    # The steps.

    async def start(self):
        if sum(not each.done() for each in self._workers) < 3:
            work = self._random.choice([self._loop, self._process])
            self._workers.append(asyncio.create_task(work()))

    async def cancel(self):
        self._random.choice(self._workers).cancel()

    async def wait(self):
        await asyncio.sleep(self._random.choice([0.001, 0.02, 0.3, 1.5]))

    async def end_sessions(self):
        """Cut off the members for longer than their sessions, perhaps while one works on a batch."""
        self._is_slow = self._random.random() < 0.5
        await self._topics.cut_members(LONG_S)
        await self._topics.write()
        await asyncio.sleep(LONG_S + 1)

    async def lose_commit(self):
        self._losses = self._random.choice([1, 3])

    async def break_off(self):
        """Lose all commits for so long that a rebalance may pass meanwhile."""
        self._outage_s = asyncio.get_running_loop().time() + 1

    # The workers.

    async def _loop(self, idle_ms=None):
        count = self._random.choice([1, 3, 7, 1000])
        options = {"session_timeout_ms": SESSION_MS, "idle_ms": idle_ms, "max_records": count}
        has_left = False
        try:
            async with self._log.processor("a", group="g", **options) as processor:
                async for batch in processor:
                    for record in batch:
                        if has_left := self._happens(0.3 / (len(batch) + 10)):
                            break
                        self._send(record, batch)
                    await self._meet_mishap()
                    if self._happens(0.05):
                        processor.drop()
                    elif self._happens(0.02):
                        has_left = True
                        break
                    elif has_left:
                        with pytest.raises(UncommittedRecords):
                            await processor.next_batch()
        except UncommittedRecords:
            assert has_left, "no loop was left"
        except Crash:
            pass

    async def _process(self, idle_ms=None):
        async def handle(record, results):
            self._send(record, results)
            await self._meet_mishap()

        options = {"session_timeout_ms": SESSION_MS, "idle_ms": idle_ms, "attempts": 2}
        with suppress(Crash):
            concurrency = self._random.choice([1, 4])
            await self._log.process("a", group="g", handler=handle, concurrency=concurrency, **options)

    def _send(self, record, results):
        self._topics.partitions[record[:2]].check(record)
        if record.value is not None:  # so that some commits have no results
            results.send("out", b"%d %d" % (record.partition, record.offset))

    async def _meet_mishap(self):
        if self._is_slow:
            self._is_slow = False
            await asyncio.sleep(LONG_S)
        if self._happens(0.3):
            await asyncio.sleep(self._random.choice([0.001] * 10 + [0.1] * 5 + [1.2, LONG_S]))
        if self._happens(0.02):
            raise Crash

    def _happens(self, chance):
        return not self._is_calm and self._random.random() < chance

    async def _finish(self):
        self._is_calm = True
        for each in self._workers:
            each.cancel()
        last = asyncio.create_task(self._after(self._workers))
        assert (await asyncio.wait([last], timeout=PATIENCE_S))[0], "the workers stall"
        last.result()
        results = defaultdict(list)
        async for record in self._log.consumer("out", end="latest"):
            number, offset = map(int, record.value.split())
            results[number].append(offset)
        for (_, number), partition in self._topics.partitions.items():
            inputs = [offset for offset, each in enumerate(partition.records) if each.value is not None]
            assert results[number] == inputs, f"{partition}: the results are {results[number]}"

    async def _after(self, workers):
        await asyncio.wait(workers)
        for each in workers:
            assert each.cancelled() or each.result() is None
        # A member that was cancelled while it joined or left has partitions, so the last one would be idle.
        await asyncio.sleep(1)
        while await self._members():  # noqa: ASYNC110
            await asyncio.sleep(1)
        await self._random.choice([self._loop, self._process])(IDLE_MS)

    async def _members(self):
        with suppress(UnknownGroup):
            return (await self._log.describe_group("g")).members
        return ()


def play(random, reached):
    in_virtual_time(Program(random, reached).run)


PATHS = {
    "the response to a commit is lost": None,
    "a commit is in doubt": Path(MemberPartitions, "failed", lambda _, outcome: outcome is not None),
    "a batch is dropped": Path(AsyncProcessor, "drop"),
    "a batch is fenced": Path(AsyncProcessor, "_pace", lambda *_, is_lost: is_lost),
    "a batch is committed in parts": Path(
        BatchRun, "_next_step", after=lambda found, own, _: 0 < len(found[0]) < len(own._records)
    ),
    "a partition is lost": Path(MemberPartitions, "stop", after=lambda found, *_: found),
    "a partition is released": Path(MemberPartitions, "release"),
    "a response is divided within a run": read_paths.SPECIAL["a response is divided within a run"],
}
MODEL = Model("processor", play, read_paths.THRESHOLDS, PATHS, gate_runs=45, adjust=read_paths.adjust)
