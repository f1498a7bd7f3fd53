"""The steps of the model test. Each acts on an embedded log, tells the oracle, and lets some time pass."""

from __future__ import annotations

import asyncio
import logging
import shutil
import tempfile
from contextlib import suppress
from copy import deepcopy
from datetime import timedelta
from itertools import count
from logging.handlers import BufferingHandler
from pathlib import Path

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

import quorumlog
from quorumlog.backup.catalogue import backup_ids
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.index import time_of
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.pruner import prune
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.client import InvalidRequest, OffsetOutOfRange, ProducerRecord
from quorumlog.proto.token import Token
from tests.model.disk import KEYS, PLAIN, copies_in
from tests.model.kafka import send_as_kafka
from tests.model.oracle import DAY_MS, SETTLE_S, Oracle, Record
from tests.model.readers import READERS
from tests.model.world import BATCH_S, World
from tests.support.keys import write_keys

MINUTE_MS, HOUR_MS, KIB = 60_000, 3_600_000, 1024
NAMES = ("a", "b", "c")
RECORD_KEYS = (b"ada", b"bob", b"cy", None)
MEMORY = "/dev/shm" if Path("/dev/shm").is_dir() else None

one_of = lambda *values: st.sampled_from(values)  # noqa: E731
ANY = st.integers(0, 11)  # picks among the topics, partitions, records or backups that there are
PAUSES_S = one_of(0, 0, 0.1, 1, 2, 6)  # the cleaner looks every second
JUMPS_MS = one_of(2 * MINUTE_MS, 40 * MINUTE_MS, 2 * HOUR_MS, 2 * DAY_MS, 8 * DAY_MS)
SEGMENTS = one_of(
    {"log.segment_bytes": "64KiB", "log.segment_entries": 2},
    {"log.segment_bytes": "64KiB", "log.segment_entries": 5},
    {"log.segment_bytes": "64KiB"},
    {},
)
# The cleaner's defaults; a file per partition; and also a step per partition, or per segment and file too.
STEPS = one_of((), ("GROUP_BYTES",), ("GROUP_BYTES", "STEP_S"), ("GROUP_BYTES", "STEP_BYTES"))
BATCHES = st.lists(st.tuples(one_of(*RECORD_KEYS), one_of(10, 10, None, 40 * KIB)), min_size=1, max_size=4)
COMPACTED = (
    {"cleanup": "compact"},
    {"cleanup": "compact", "max_compaction_lag": 1000},
    {"cleanup": "compact", "max_compaction_lag": 1000, "delete_retention": 1000},
    {"cleanup": "compact", "max_compaction_lag": 1000, "min_compaction_lag": HOUR_MS},
    {"cleanup": "compact", "min_compaction_lag": 30 * DAY_MS},
)
TOPIC_CHANGES = one_of(
    *COMPACTED,
    {"cleanup": "delete"},
    {"min_compaction_lag": 0},
    *({"retention": each} for each in (0, 10_000, DAY_MS)),
    *({"retention_records": each} for each in (0, 1, 3)),
    *({"retention_bytes": each} for each in (1, 50 * KIB)),
)
TOPICS = st.tuples(
    one_of(1, 2, 3),
    st.one_of(st.just([]), st.tuples(one_of(*COMPACTED)), st.lists(TOPIC_CHANGES, max_size=2)),
    st.one_of(
        st.just([[(None, 10)]]), st.lists(BATCHES, max_size=3), st.lists(BATCHES, min_size=3, max_size=5)
    ),
)
LOG_CHANGES = one_of(
    *(("log.retention_age", each) for each in (10_000, HOUR_MS, DAY_MS, 0)),
    *(("log.retention_bytes", each) for each in (64 * KIB, 200 * KIB, 0)),
    ("log.reclaim_within", 1000),
    ("log.replay_bytes", 1),
    ("log.clean_undo", 20_000),
)


def step(when=lambda self: True, **strategies):
    """Make a rule of a coroutine. A pause follows it, and then the oracle is shown every topic."""

    def decorate(action):
        async def act(self, pause_s, arguments):
            await action(self, **arguments)
            await self.wait(pause_s)

        def run(self, pause_s=0, **arguments):
            self.world.run(act(self, pause_s, arguments))

        run.__name__ = run.__qualname__ = action.__name__
        return precondition(when)(rule(**strategies, pause_s=PAUSES_S)(run))

    return decorate


def has_topics(machine):
    return bool(machine.oracle.topics)


def has_records(machine):
    return any(topic.records for topic in machine.oracle.topics.values())


def has_backups(machine):
    return bool(machine.backups)


class LogModel(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.backups = []  # each with the oracle of its moment
        self.world = None
        self._numbers = count()

    @initialize(
        segments=SEGMENTS,
        file_bytes=one_of(1 << 20, 1),
        has_keys=st.booleans(),
        steps=STEPS,
        limits=st.lists(LOG_CHANGES, max_size=2),
        topics=st.lists(TOPICS, min_size=1, max_size=3),
    )
    def begin(self, segments, file_bytes, has_keys, limits, topics, steps=()):
        self._directory = tempfile.TemporaryDirectory(prefix="quorumlog-model-", dir=MEMORY)
        self.root = Path(self._directory.name)
        self.data, self.place = self.root / "data", self.root / "backups"
        self.segments, self.has_keys = segments, has_keys
        self.oracle = Oracle(64 * KIB if segments else 64 * KIB * KIB)
        self._errors = BufferingHandler(1000)
        self._errors.addFilter(lambda record: record.levelno >= logging.ERROR or record.exc_info)
        logging.getLogger("quorumlog").addHandler(self._errors)
        self.world = World(file_bytes, steps)
        self.world.run(self._open())
        for change in limits:
            self.limit_log(change=change)
        for topic in topics:
            self.create(topic=topic)

    def teardown(self):
        if self.world is not None:
            logging.getLogger("quorumlog").removeHandler(self._errors)
            with self._directory:
                try:
                    self.world.run(self.log.close())
                finally:
                    self.world.close()

    # Topics

    @step(lambda self: len(self.oracle.topics) < len(NAMES), topic=TOPICS)
    async def create(self, topic):
        partitions, changes, batches = topic
        name = next(each for each in NAMES if each not in self.oracle.topics)
        settings = {name: value for change in changes for name, value in change.items()}
        await self.log.create_topic(name, partitions, **_options(settings))
        created = self.oracle.create(name, next(self._numbers), partitions, settings)
        await self._send(created, batches)

    @step(has_topics, which=ANY, batches=st.lists(BATCHES, min_size=1, max_size=3))
    async def produce(self, which, batches):
        await self._send(self._topic(which), batches)

    @step(has_topics, which=ANY, change=TOPIC_CHANGES)
    async def alter(self, which, change):
        await self._alter(self._topic(which), change)

    async def _alter(self, topic, change):
        await self.log.alter_topic(topic.name, **_options(change))
        self.oracle.alter(topic, change, self.world.now_ms)

    @step(has_topics, which=ANY, where=ANY, before=ANY)
    async def trim(self, which, where, before):
        topic = self._topic(which)
        number, partition = _pick(enumerate(topic.partitions), where)
        before %= len(partition.records) + 1
        await self.log.trim_topic(topic.name, before, partition=number)
        partition.trimmed = max(partition.trimmed, before)

    @step(has_records, which=ANY, redactions=st.lists(st.tuples(ANY, PAUSES_S), min_size=1, max_size=3))
    async def redact(self, which, redactions):
        topic = _pick([each for each in self.oracle.topics.values() if each.records], which)
        places = [(number, p, each) for number, p in enumerate(topic.partitions) for each in p.records]
        for what, pause_s in redactions:
            number, partition, record = _pick(places, what)
            await self.log.redact(topic.name, number, record.offset)
            self.oracle.redact(topic, partition, record)
            await self.wait(pause_s)

    @step(has_topics, which=ANY)
    async def undo(self, which):
        undoable = [
            each for each in self.oracle.topics.values() if not all(x.is_present for x in each.records)
        ]
        topic = _pick(undoable or self.oracle.topics.values(), which)
        expected = self.oracle.undoable(topic, self.world.now_ms)
        with suppress(InvalidRequest):  # there is nothing to undo
            await self.log.undo_compaction(topic.name)
            topic.settings.change({"cleanup": "delete"}, self.world.now_ms)
            await self.observe(self.log, self.oracle, undone=topic)
        lost = [record for record in expected if record in self.oracle.undoable(topic, self.world.now_ms)]
        assert not lost, f"{topic.name}: the undo has not brought back {lost}"

    @step(has_topics, which=ANY)
    async def delete(self, which):
        topic = self._topic(which)
        await self.log.delete_topic(topic.name)
        self.oracle.delete(topic, self.world.now_ms)

    @step(has_topics, which=ANY, readers=st.lists(one_of(*READERS), min_size=1, max_size=3, unique=True))
    async def read(self, which, readers):
        topic = self._topic(which)
        for reader in readers:
            starts = [partition.start for partition in topic.partitions]
            try:
                check_reader = await reader(self.log, topic, self.root)
            except OffsetOutOfRange:
                await self.wait(0)
                assert starts != [each.start for each in topic.partitions], "out of range, but no start moved"
            else:
                await self.wait(0)
                check_reader()

    # The whole log

    @step(change=LOG_CHANGES)
    async def limit_log(self, change):
        name, value = change
        if name == "log.retention_bytes" and value:
            value = max(value, self.oracle.segment_bytes)
        text = f"{value}{'B' if name.endswith('bytes') else 'ms'}" if value else "none"
        await self.log.set_setting(name, text)
        self.oracle.settings.change({name: value}, self.world.now_ms)

    @step(key_id=one_of(*KEYS, PLAIN), rewrite=st.booleans())
    async def use_key(self, key_id, rewrite):
        if not self.has_keys:
            self.has_keys = True
            await self.log.close()
            await self._open()
        await self.log.use_key(key_id, rewrite=rewrite)
        self.oracle.use_key(key_id, rewrite=rewrite)

    @step(is_killed=st.booleans())
    async def restart(self, is_killed):
        await self._restart(is_killed)

    @step(
        has_topics,
        which=ANY,
        batches=st.lists(BATCHES, max_size=2),
        kills=one_of(0, 1, 3),
        then=TOPIC_CHANGES,
    )
    async def interrupt_compaction(self, which, batches, kills, then):
        """Kill the node after each of a compaction's first steps, then change the topic before the next."""
        topics = self.oracle.topics.values()
        topic = _pick([each for each in topics if len(each.partitions) > 1] or topics, which)
        await self._send(topic, [*batches, [(key, 10) for key in RECORD_KEYS], *[[(b"ada", 40 * KIB)]] * 2])
        await self._alter(topic, {"cleanup": "compact", "max_compaction_lag": 1000})
        for number in range(kills + 1):
            archives = self.log._node._parts.raft_group.machine.archives
            before, until_ms = archives.changed_at, self.world.now_ms + 4000
            while archives.changed_at == before and self.world.now_ms < until_ms:  # noqa: ASYNC110 - virtual time
                await asyncio.sleep(BATCH_S)
            if number < kills:
                await self._restart(is_killed=True)
            await self.wait(0)
        await self._alter(topic, then)

    async def _restart(self, is_killed):
        before = self.data
        if is_killed:  # the files as they are now, in the middle of any work
            self.data = shutil.copytree(before, self.root / f"data-{next(self._numbers)}")
        await self.log.close()
        if is_killed:
            shutil.rmtree(before)
        await self._open()

    @step(jump_ms=JUMPS_MS)
    async def jump(self, jump_ms):
        await self.world.jump(jump_ms / 1000)

    @step(jump_ms=st.just(0) | JUMPS_MS)
    async def settle(self, jump_ms):
        await self.world.jump(jump_ms / 1000)
        since_ms = self.world.now_ms
        archive = self.log._node._parts.raft_group.log.archive
        for _ in range(3):
            unlisted = archive.differences.unlisted
            await self.wait(SETTLE_S / 3)
        (node,) = (await self.log.status()).nodes
        assert (node.alarms, node.topics_to_rewrite) == ((), 0)
        stale = unlisted & archive.differences.unlisted
        assert not stale, f"the archive files {stale} were neither published nor deleted"
        self.oracle.check_settled(since_ms, node, copies_in(self.data))

    # Backups

    @step(is_full=st.booleans())
    async def back_up(self, is_full):
        await self.wait(0.002)  # its id is its millisecond, and here a whole backup takes less
        oracle, target = deepcopy(self.oracle), open_target(str(self.place))
        backup = await BackupMaker(ClusterReader(self.log), target, 0, _ignore, is_full=is_full).make()
        oracle.end_undo()
        self.backups.append((backup, oracle))
        await self._read_backup(backup, oracle)

    @step(has_backups, keep_last=one_of(1, 2), keep_within=one_of(None, timedelta(hours=1)))
    async def prune(self, keep_last, keep_within):
        target, newest = open_target(str(self.place)), time_of(self.backups[-1][0].id)
        prune(target, keep_last=keep_last, keep_within=keep_within)
        self.backups = [
            (backup, oracle)
            for age, (backup, oracle) in zip(range(len(self.backups))[::-1], self.backups, strict=True)
            if age < keep_last or (keep_within and newest - time_of(backup.id) <= keep_within)
        ]
        assert backup_ids(target) == [backup.id for backup, _ in self.backups]
        for backup, oracle in self.backups:
            await self._read_backup(backup, oracle)
        left = copies_in(self.place).keys() - set().union(*(oracle.kept for _, oracle in self.backups))
        assert not left, f"records {left} are left in the backups' place, and no backup has them"

    @step(has_backups, which=ANY)
    async def restore(self, which):
        backup, oracle = _pick(self.backups, which)
        await self.log.close()
        shutil.rmtree(self.data)
        restore(backup, open_target(str(self.place)), self.data, "n1", backup.cluster, _ignore)
        await self._open()
        self.oracle = deepcopy(oracle)
        self.oracle.restored((await self.log.status()).nodes[0].log_start)

    async def _read_backup(self, backup, oracle):
        check(backup, open_target(str(self.place)), _ignore)
        settings = {**self._settings(), "log.clean_mb_per_s": 0}
        async with quorumlog.open_async(f"backup:{self.place}@{backup.id}", settings=settings) as fork:
            await self.observe(fork, deepcopy(oracle))

    # Observing

    async def wait(self, seconds):
        await asyncio.sleep(seconds)
        await self.observe(self.log, self.oracle)
        assert not self.world.problems, self.world.problems
        assert not self._errors.buffer, self._errors.format(self._errors.buffer[0])

    async def observe(self, log, oracle, undone=None):
        """Read every topic, and again if the cleaner has changed one meanwhile."""
        read = described = None
        while (now := await log.list_topics()) != described:
            described = now
            try:
                read = {each.name: await _consume(log, each.name) for each in described}
            except OffsetOutOfRange:
                assert described != await log.list_topics()
        assert [each.name for each in described] == sorted(oracle.topics)
        (node,), now_ms = (await log.status()).nodes, self.world.now_ms
        for shown in described:
            topic = oracle.topics[shown.name]
            for each in shown.partitions:
                records = [record for record in read[shown.name] if record.partition == each.partition]
                extent = each.partition, each.start_offset, each.high_watermark
                oracle.observe(topic, *extent, records, node, now_ms, is_undone=topic is undone)
            if not (shown.archived and shown.archived.may_be_undone):
                topic.no_undo_ms = now_ms
        oracle.observed(now_ms)

    # Inside

    def _topic(self, which):
        return _pick(self.oracle.topics.values(), which)

    def _settings(self):
        keys = (
            {"encryption.key_file": write_keys(self.root / "keys", *KEYS.values())} if self.has_keys else {}
        )
        return self.segments | keys

    async def _open(self):
        self.log = quorumlog.open_async(self.data, settings=self._settings())
        await self.log.connect()

    async def _send(self, topic, batches):
        async with self.log.producer() as producer:
            for batch in batches:
                if self.has_keys and self.oracle.key_id is None:
                    self.oracle.use_key(next(iter(KEYS)))
                records = [Record(next(self._numbers), key, size) for key, size in batch]
                places = [RECORD_KEYS.index(each.key) % len(topic.partitions) for each in records]
                now_ms = self.world.now_ms
                outgoing = [
                    ProducerRecord(each.value, each.key, each.headers, number)
                    for each, number in zip(records, places, strict=True)
                ]
                is_kafka = records[0].number % 2 == 1
                if is_kafka:
                    stored = await send_as_kafka(self.log, topic.name, outgoing, now_ms)
                else:
                    sent = await producer.send_records(topic.name, outgoing)
                    stored = [(each.offset, int(Token(each.token))) for each in sent]
                for record, number, (offset, raft_index) in zip(records, places, stored, strict=True):
                    record.offset, record.raft_index, record.is_kafka = offset, raft_index, is_kafka
                    record.append_ms = record.seen_ms = now_ms
                    self.oracle.append(topic.partitions[number], record)


async def _consume(log, name):
    async with log.consumer(name, end="latest") as consumer:
        return [record async for record in consumer]


def _options(settings):
    is_count = ("cleanup", "retention_records", "retention_bytes").__contains__
    return {name: value if is_count(name) else f"{value // 1000}s" for name, value in settings.items()}


def _pick(choices, number):
    choices = list(choices)
    return choices[number % len(choices)]


def _ignore(*_progress):
    pass
