"""The ways to read a key. The cleaner keeps working, so each is compared with a scan before and after it."""

import asyncio
from contextlib import suppress
from itertools import zip_longest

from quorumlog.client import OffsetOutOfRange
from tests.explore.client.key_ledger import PATIENCE_S

IDLE_S = 3  # of virtual time: a follower that gets nothing for so long has all records


async def in_pages(log, name, key, random, *, reverse=False):
    records, cursor, count = [], None, random.choice([1, 2, 7, 1000, 1000])
    while True:
        page = await log.read_key(name, key, count=count, reverse=reverse, cursor=cursor)
        assert len(page) == count or (len(page) < count and page.caught_up)
        records, cursor = records + page.records, page.cursor
        if page.caught_up:
            return records


async def by_consumer(log, name, key, _random, *, reverse=False):
    async with log.consumer(name, key=key, end="latest", reverse=reverse) as consumer:
        return [each async for each in consumer]


async def check_whole(log, ledger, keys, random, reached):
    """Read some keys completely, all at once and each in another way."""
    before, starts = await ledger.scan(log), dict(ledger.starts)

    async def read(key):
        way, reverse = random.choice([in_pages, in_pages, by_consumer]), random.random() < 0.5
        records = await way(log, ledger.name, key, random, reverse=reverse)
        reached["reverse" if reverse else "forward"] += len(records) > 1
        return records[::-1] if reverse else records, await log.read_last(ledger.name, key)

    async with asyncio.timeout(PATIENCE_S):
        results = await asyncio.gather(*map(read, keys), return_exceptions=True)
    after = await ledger.scan(log)
    for key, result in zip(keys, results, strict=True):
        if isinstance(result, OffsetOutOfRange) and starts != ledger.starts:
            continue
        if isinstance(result, BaseException):
            raise result
        got = [ledger.identify(each) for each in result[0]]
        expected = ledger.of_key(key, after | (before & set(got)))
        for number, (actual, wanted) in enumerate(zip_longest(got, expected)):
            assert actual is wanted, f"{ledger.name}, {key[:9]}: record {number} is {actual}, not {wanted}"
        newest = [] if result[1] is None else [ledger.identify(result[1])]
        expected = ledger.of_key(key, after | (before & set(newest)))[-1:]
        assert newest == expected, f"{ledger.name}, {key[:9]}: the newest is {expected}, not {newest}"
        _count(ledger, key, got, reached)


def _count(ledger, key, got, reached):
    for each in got:
        reached.update(each.traits)
    for each in ledger.of_key(key, set(ledger.written.values()) - ledger.present):
        reached.update(each.traits & {"compacted", "redacted", "trimmed", "aborted", "open"})


class Pages:
    """Reads a page now and then, and keeps its cursor while the topic changes and the node restarts."""

    situation = "cursor"

    def __init__(self, ledger, key, random, reached):
        self.ledger, self.key, self._random, self._reached = ledger, key, random, reached
        self._cursor, self._got, self._unchecked = None, [], []
        self._reverse = self.situation == "cursor" and random.random() < 0.4
        self._starts = self._at_start = None
        self._allowed = set()  # what the scans since the previous read have found

    async def read(self, log):
        """Take and check the next records. Return whether the reader can continue."""
        ledger = self.ledger
        self._allowed |= await ledger.scan(log)
        if self._starts is None:
            self._starts, self._at_start = dict(ledger.starts), ledger.present
        try:
            records, is_caught_up = await self._next(log)
        except OffsetOutOfRange:
            await ledger.scan(log)
            assert any(start > self._starts.get(number, 0) for number, start in ledger.starts.items())
            return False
        await ledger.scan(log)
        self._check([ledger.identify(each) for each in records], is_caught_up)
        self._allowed = set()
        return not (self._reverse and is_caught_up)

    async def _next(self, log):
        options = {"count": self._random.choice([1, 3, 20]), "reverse": self._reverse, "cursor": self._cursor}
        page = await log.read_key(self.ledger.name, self.key, **options)
        self._cursor = page.cursor
        return page.records, page.caught_up

    def _is_allowed(self, written):
        return written in self._allowed

    def _check(self, new, is_caught_up):
        where = f"{self.ledger.name}, {self.key}, {type(self).__name__}, reverse={self._reverse}"
        for each in new:
            assert each.key == self.key
            assert self._is_allowed(each), f"{where}: got {each}"
            assert each not in self._got, f"{where}: got {each} again"
            # A transaction withholds records, and an undo brings some back, while the reader passes others.
            passed = [x for x in self._got if (x.order < each.order) == self._reverse]
            assert not passed or _is_late(each), f"{where}: got {each} after {passed}"
            self._got.append(each)
        self._reached[self.situation] += 0 < len(new) < len(self._got)
        owed = self.ledger.present & self._at_start if self._reverse else self.ledger.present
        for each in set(self.ledger.of_key(self.key, owed)) - set(self._got):
            is_passed = any((x.order < each.order) == self._reverse for x in new if not _is_late(x))
            assert each.was_missed or not (is_passed or is_caught_up), f"{where}: {each} was skipped"

    async def pause(self):
        """The node is about to stop."""


def _is_late(written):
    return bool(written.traits & {"withheld", "undone"})


class Follower(Pages):
    """A consumer that waits for the key's next record. After a restart, a new one resumes at its cursor."""

    situation = "following"
    _task = None

    async def _next(self, log):
        if self._task is None:
            self._task = asyncio.create_task(self._follow(log))
        await asyncio.wait([self._task], timeout=0.05)
        if not self._task.done() and self._lacks_records():
            await asyncio.wait([self._task], timeout=IDLE_S)
        if self._task.done():
            self._task.result()
        records, self._unchecked = self._unchecked, []
        return records, True

    def _lacks_records(self):
        return len(self._got) + len(self._unchecked) < len(self.ledger.of_key(self.key, self._ever_seen()))

    def _ever_seen(self):
        return {each for each in self.ledger.written.values() if each.seen}

    def _is_allowed(self, written):
        return True  # it may have received the record long ago

    async def _follow(self, log):
        async with log.consumer(self.ledger.name, key=self.key, cursor=self._cursor) as consumer:
            async for record in consumer:
                self._unchecked.append(record)
                self._cursor = consumer.cursor

    async def pause(self):
        if self._task is not None:
            self._task.cancel()
            with suppress(asyncio.CancelledError, OffsetOutOfRange):  # its successor gets that error too
                await self._task
            self._task = None
