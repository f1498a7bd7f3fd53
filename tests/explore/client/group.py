"""The members of a consumer group, on an embedded log in virtual time.

Members join, leave, read in every way, commit, pause and seek, while records arrive, the group's offsets are
reset, and streams break. A seed chooses one of the three ways to commit.

- Within one assignment, a member gets consecutive records. A new assignment leaves no gap, and does not
  begin before an acknowledged commit.
- The records from which a member leaves a loop are redelivered, and none before them.
- No record is redelivered, unless the run has a documented cause for that.
- In the end, the group has read everything, and has committed the end offsets.
"""

import asyncio
import time
from collections import Counter
from contextlib import suppress

from quorumlog.client.base import errors
from quorumlog.client.consumer.group.partitions import MemberPartitions
from quorumlog.client.consumer.group.reading import GroupReading
from tests.explore.client import read_paths
from tests.explore.client.model import Model
from tests.explore.client.paths import Path
from tests.explore.client.read_calls import IDLE_MS
from tests.explore.client.read_topics import PATIENCE_S, Topics, in_virtual_time


class Ledger:
    """What the members have received and committed."""

    def __init__(self, commit):
        self.commit = commit
        self.may_repeat = commit == "manual"  # its members do not commit before a rebalance
        self.may_lose = False
        self.frontiers = Counter()  # by partition: the offset after the highest delivered one
        self.floors = Counter()  # by partition: an acknowledged commit

    def begin(self, key, offset):
        """Check the first record of an assignment."""
        assert offset >= self.floors[key], f"{key}: offset {offset} was committed"
        assert offset <= self.frontiers[key] or self.may_lose, f"{key}: records before {offset} are skipped"

    def deliver(self, key, offset):
        assert offset >= self.frontiers[key] or self.may_repeat, f"{key}: offset {offset} is redelivered"
        self.frontiers[key] = max(self.frontiers[key], offset + 1)

    def has_all(self, ends):
        return self.may_lose or self.frontiers == ends

    def move_back(self, key):
        self.may_repeat, self.floors[key] = True, 0


class Member:
    def __init__(self, random, log, topics, ledger):
        self._random, self._topics, self._ledger = random, topics, ledger
        self._next = {}  # by partition: the fence and the offset of the next record
        self._ways = random.choice(
            [["one"], ["one", "few"], ["one", "few", "few", "many", "batch", "merged"]]
        )
        self.consumer = log.consumer(
            "a",
            group="g",
            commit=ledger.commit,
            commit_interval_ms=random.choice([5, 500]),
            on_assigned=self._forget,
        )

    def _forget(self, partitions):
        for each in partitions:
            self._next.pop(each, None)

    async def read(self, ways=None):
        """Read once, and return whether there was a record."""
        try:
            records = await self._records(self._random.choice(ways or self._ways))
        except errors.GroupFenced:
            if self._ledger.commit != "before":  # else a read commits, which a reset refuses
                raise
            return False
        for record in records:
            self._got(record)
        return bool(records)

    async def _records(self, way):
        if way == "one":
            return await self._one()
        if way in ("few", "many"):
            return list(
                await self.consumer.getmany(IDLE_MS, self._random.randint(1, 4) if way == "few" else 500)
            )
        batch = await self.consumer.getbatch(IDLE_MS, merged=way == "merged")
        return [] if batch is None else list(batch.records())

    async def _one(self):
        try:
            async with asyncio.timeout(IDLE_MS / 1000):
                return [await self.consumer.getone()]
        except TimeoutError:
            return []

    def _got(self, record):
        key = record[:2]
        fence, offset = self._next.get(key, (None, None))
        if fence == record.fence:
            assert record.offset == offset, f"{key}: the next record is {record.offset}, expected {offset}"
        else:
            self._ledger.begin(key, record.offset)
        self._topics.partitions[key].check(record)
        self._ledger.deliver(key, record.offset)
        self._next[key] = record.fence, record.offset + 1

    async def commit(self):
        owned = await self.consumer.assignment()
        offsets = {key: offset for key, (_, offset) in self._next.items() if key in owned}
        with suppress(errors.GroupFenced):
            await self.consumer.commit()
            for key, offset in offsets.items():
                self._ledger.floors[key] = offset

    async def pause(self):
        if owned := await self.consumer.assignment():
            await self.consumer.pause(key := self._random.choice(owned))
            await self.read()
            with suppress(errors.UnknownPartition):  # it was revoked meanwhile
                await self.consumer.resume(key)

    async def seek(self):
        if owned := await self.consumer.assignment():
            self._ledger.move_back(key := self._random.choice(owned))
            self._forget([key])
            with suppress(errors.GroupFenced, errors.UnknownPartition):
                await self.consumer.seek(*key, self._random.randint(0, self._ledger.frontiers[key]))

    async def leave_loop(self):
        """Leave a loop over a batch before one of its records, and read on."""
        if self._ledger.commit == "after":
            records = await self.consumer.getmany(IDLE_MS, self._random.choice([1, 4, 500]))
            stop = self._random.randint(0, len(records))
            for index, record in enumerate(records):
                if index == stop:
                    break
                self._got(record)
            if stop < len(records) and self._random.random() < 0.5:
                await self.consumer.redeliver()
                await self.read()
                return
            try:
                await self.read()
            except errors.UncommittedRecords:
                assert stop < len(records), "the loop has ended by itself"
                await self.read()

    async def leave(self):
        if self._ledger.commit == "after":  # its last records count as processed only after this
            await self.commit()
        await self.consumer.__aexit__(None, None, None)


class Program:
    def __init__(self, random):
        self._random, self._members = random, []
        self._ledger = Ledger(random.choice(["after", "after", "before", "manual"]))

    async def run(self, log):
        random = self._random
        self._log, self._topics = log, (topics := Topics(random, log))
        await topics.begin(a=random.choice([3, 4, 6]))
        await topics.write_backlog()
        await self.join()
        steps = {self._of_member(Member.read): 20, topics.write: 4, topics.write_backlog: 1, self.wait: 3}
        steps |= {self.join: 1.5, self.leave: 1} | topics.faults
        rare = *map(self._of_member, (Member.commit, Member.pause, Member.seek)), self.cut_members, self.reset
        steps[self._of_member(Member.leave_loop)] = 2
        steps |= {each: 1.5 for each in rare if random.random() < 0.35}
        for step in random.choices(list(steps), list(steps.values()), k=60):
            await step()
        await self._finish()

    def _of_member(self, method):
        return lambda: method(self._random.choice(self._members))

    async def join(self):
        if len(self._members) < 3:
            self._members.append(member := Member(self._random, self._log, self._topics, self._ledger))
            await member.consumer.__aenter__()

    async def leave(self):
        if len(self._members) > 1:
            await self._members.pop(self._random.randrange(len(self._members))).leave()

    async def wait(self):
        await asyncio.sleep(self._random.choice([0.01, 0.1, 1]))

    async def cut_members(self):
        """A member without its connection cannot commit what it hands over."""
        self._ledger.may_lose = self._ledger.commit == "before"
        self._ledger.may_repeat |= self._ledger.commit != "before"
        await self._topics.cut_members()

    async def reset(self):
        """A reset fences a member's last commit, which would have given back what it has read ahead."""
        self._ledger.may_lose = self._ledger.commit == "before"
        self._ledger.move_back(key := self._random.choice(list(self._topics.partitions)))
        await self._log.seek_group("g", {key: self._random.randint(0, self._ledger.frontiers[key])})

    async def _finish(self):
        ends = {key: each.end for key, each in self._topics.partitions.items()}
        deadline_s, pause_s = time.monotonic() + PATIENCE_S, 0.01
        while (committed := await self._committed()) != ends or not self._ledger.has_all(ends):
            read = self._ledger.frontiers
            assert time.monotonic() < deadline_s, f"of {ends}, {read} are read and {committed} committed"
            for member in self._members:
                while await member.read(["many", "merged"]):
                    pass
                if self._ledger.commit == "manual":
                    await member.commit()
            await asyncio.sleep(pause_s := 2 * pause_s)
        for member in self._members:
            await member.leave()

    async def _committed(self):
        group = await self._log.describe_group("g")
        return {(each.topic, each.partition): each.offset for each in group.partitions}


def play(random, _reached):
    in_virtual_time(Program(random).run)


PATHS = {
    "a partition is held for a rebalance": Path(GroupReading, "hold", lambda _, partitions: partitions),
    "a rebalance waits for a record": Path(GroupReading, "is_in_flight", after=lambda found, *_: found),
    "an assignment is replaced": Path(
        GroupReading,
        "add",
        lambda own, given, *_: any((x.topic, x.partition) in own.partitions for x in given),
    ),
    "a commit precedes the delivery": Path(MemberPartitions, "positions", after=lambda found, _: found),
    "a loop is left": Path(GroupReading, "redeliver", after=lambda found, *_: found),
    "a member seeks": Path(MemberPartitions, "on_seek"),
    "a member rejoins with partitions": Path(MemberPartitions, "fill_join", lambda own, _: own),
    "a response is divided within a run": read_paths.SPECIAL["a response is divided within a run"],
}
MODEL = Model("group", play, read_paths.THRESHOLDS, PATHS, gate_runs=45, adjust=read_paths.adjust)
