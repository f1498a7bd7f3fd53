"""The steps of the model test. Each acts on an embedded log, tells the oracle, and lets some time pass."""

from __future__ import annotations

import asyncio
import logging
import shutil
import tempfile
from collections import defaultdict
from contextlib import suppress
from copy import deepcopy
from datetime import timedelta
from functools import partial
from itertools import count
from logging.handlers import BufferingHandler
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

import quorumlog
from quorumlog.backup.catalogue import backup_ids, cluster_id_of
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.directory_reader import read_directory
from quorumlog.backup.index import time_of
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.pruner import prune
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import InvalidRequest, OffsetOutOfRange, ProducerRecord, QuorumlogError
from quorumlog.client.admin import topics as topics_admin
from quorumlog.node import assembly
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.cleaner import planner
from quorumlog.node.reading import object_store, remote_cache
from quorumlog.node.reading.selection import Isolation
from quorumlog.proto.token import raft_index_in
from quorumlog.storage.format.keyring import Keyring
from quorumlog.storage.format.remote_file import ObjectName
from tests.explore.model.disk import KEYS, PLAIN, copies_in
from tests.explore.model.forks import GRACE_MS, Snapshot, listed_objects, remote_offsets
from tests.explore.model.kafka import (
    add_partitions,
    end_transaction,
    fetch_as_kafka,
    raft_group_of,
    send_as_kafka,
)
from tests.explore.model.oracle import (
    ABORTED,
    COMMITTED,
    DAY_MS,
    MARKER,
    OPEN,
    REMOTE,
    SETTLE_S,
    Oracle,
    Record,
    check_stable,
)
from tests.explore.model.readers import (
    READERS,
    WAITING,
    check_cursors,
    check_each_offset,
    check_last_records,
    plan_trims,
    read_each_offset,
    read_with_cursors,
)
from tests.explore.model.restores import Restores, check_current, redacted_in
from tests.explore.model.store import EVERYTHING, EXPIRED, OUTAGES, URL, Store
from tests.explore.model.world import BATCH_S, World
from tests.support.keys import write_keys

MINUTE_MS, HOUR_MS, KIB = 60_000, 3_600_000, 1024
NAMES = ("a", "b", "c")
RECORD_KEYS = (b"ada", b"bob", b"cy", None)
MEMORY = "/dev/shm" if Path("/dev/shm").is_dir() else None
KEYRING = Keyring(KEYS.values())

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
RECORDS = st.lists(st.tuples(one_of(*RECORD_KEYS), one_of(10, 10, None, 40 * KIB)), min_size=1, max_size=4)
# At how many aborted ranges the cleaner rewrites a topic. 0: the run has no Kafka transactions.
MANY_RANGES = one_of(1, 2, 3, planner.MANY_RANGES, planner.MANY_RANGES, 0, 0)
ENDINGS = one_of("abort", "commit", "commit", "fence", "forget")
# A transactional id; whether it adds all partitions, and whether it writes; and how its transaction ends.
TRANSACTIONAL = st.tuples(one_of("x", "y", "z"), st.booleans(), one_of(1, 1, 1, 0), st.none() | ENDINGS)
BATCHES = st.tuples(RECORDS, TRANSACTIONAL | st.none())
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
        st.just([([(None, 10)], None)]),
        st.lists(BATCHES, max_size=3),
        st.lists(BATCHES, min_size=3, max_size=5),
    ),
)
LOG_CHANGES = one_of(
    *(("log.retention_age", each) for each in (10_000, HOUR_MS, DAY_MS, 0)),
    *(("log.retention_bytes", each) for each in (64 * KIB, 200 * KIB, 0)),
    ("log.reclaim_within", 1000),
    ("log.replay_bytes", 1),
    ("log.clean_undo", 20_000),
)
TIERED = {"local_retention_bytes": 1}, {"local_retention": 1000}, {"local_retention_bytes": 50 * KIB}
UNTIERED = {"local_retention": 0, "local_retention_bytes": 0}
# A kill follows an upload, its stub, the entry that publishes the stub, or the deletion of an object.
MOMENTS = "upload", "stub", "entry", "deletion"
CAUSES = "redact", "rotate", "trim", "untier", "delete"  # of obsolete objects
LATE_PUTS = 3
SMALL = {"log.segment_bytes": "64KiB"}  # for logs that are only read: allocating a segment takes time
LARGE = [(None, 40 * KIB)], None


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


def has_tiering(machine):
    return machine.tiers and has_topics(machine)


def has_backups(machine):
    return bool(machine.backups)


class LogModel(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.backups = []  # each with the oracle of its moment, and the records that it may hold
        self.world = None
        self._numbers = count()

    @initialize(
        segments=SEGMENTS,
        file_bytes=one_of(1 << 20, 1),
        has_keys=st.booleans(),
        steps=STEPS,
        many_ranges=MANY_RANGES,
        limits=st.lists(LOG_CHANGES, max_size=2),
        topics=st.lists(TOPICS, min_size=1, max_size=3),
        tiers=one_of(None, None, None, *TIERED[:2]),
    )
    def begin(self, segments, file_bytes, has_keys, limits, topics, steps=(), many_ranges=0, tiers=None):
        """`tiers`: the settings with which the first topic is tiered. None: the log has no bucket."""
        segments = segments or ({"log.segment_bytes": "64KiB"} if tiers else {})
        self._directory = tempfile.TemporaryDirectory(prefix="quorumlog-model-", dir=MEMORY)
        self.root = Path(self._directory.name)
        self.data, self.place = self.root / "data", self.root / "backups"
        self.segments, self.has_keys, self.many_ranges = segments, has_keys, many_ranges
        self.oracle = Oracle(64 * KIB if segments else 64 * KIB * KIB)
        self._errors = BufferingHandler(1000)
        self._errors.addFilter(lambda record: record.levelno >= logging.ERROR or record.exc_info)
        logging.getLogger("quorumlog").addHandler(self._errors)
        self.tiers, self.store = tiers, Store(self.root / "store")
        self._published = {}  # by name: None while it is listed, then whether its topic is deleted
        self._snapshot = None
        self._abandoned = set()  # objects that only a copy, or the future before a rollback, has listed
        self._erasures = 0  # how many redactions, key retirements and purges were requested
        self._erasures_at_rollback, self._was_erasing = 0, False
        self._foreign_records = set()  # versions that another history wrote, with its own keys
        self._released = {}  # by name: when the object was first seen unlisted, or its topic deleted
        self._is_undisturbed = True  # by kills, outages, copies and rollbacks
        self._foreign = {}  # the object versions of the clusters before a restore
        self._restored = {}  # the bucket at the last restore from it
        self._histories = {}  # by run id: the oracle of the process that writes a manifest
        self._has_forked = False  # a folder has, or has had, manifests of another history
        self._had_outage = False  # since the log last settled
        self.world = World(file_bytes, steps, many_ranges or 1, self.store)
        self.world.run(self._open())
        for change in limits:
            self.limit_log(change=change)
        for topic in topics:
            self.create(topic=topic)
        if tiers:
            self.world.run(self.log.set_setting("tiering.bucket", URL))
            self.limit_log(change=("log.replay_bytes", 1))
            self.tier(which=0, change=tiers, batches=[LARGE], pause_s=3)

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
        created.topic_id = raft_group_of(self.log).machine.topics.named(name).topic_id
        await self._send(created, batches)

    @step(has_topics, which=ANY, batches=st.lists(BATCHES, min_size=1, max_size=3))
    async def produce(self, which, batches):
        await self._send(self._topic(which), batches)

    @step(lambda self: self.oracle.transactions, which=ANY, ending=ENDINGS)
    async def end(self, which, ending):
        await self._end(_pick(self.oracle.transactions, which), ending)

    @step(has_topics, which=ANY, change=TOPIC_CHANGES)
    async def alter(self, which, change):
        await self._alter(self._topic(which), change)

    async def _alter(self, topic, change):
        wanted = topic.settings.now | change
        if wanted["cleanup"] == "compact" and any(map(wanted.get, UNTIERED)):
            with pytest.raises(InvalidRequest, match="a compacted topic cannot be tiered"):
                await self.log.alter_topic(topic.name, **_options(change))
            change = change | (UNTIERED if "cleanup" in change else {"cleanup": "delete"})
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
        places = [(number, each.offset) for number, p in enumerate(topic.partitions) for each in p.records]
        for what, pause_s in redactions:
            await self._redact(topic, *_pick(places, what))
            await self.wait(pause_s)

    async def _redact(self, topic, number, offset):
        partition = topic.partitions[number]
        record = partition.records[offset]
        is_undecided = topic.is_compacted and record.state == OPEN
        try:
            with patch.object(topics_admin.log, "warning") as warn:
                await self.log.redact(topic.name, number, record.offset)
        except InvalidRequest:
            assert is_undecided, f"{record} cannot be redacted"
        else:
            assert not (is_undecided and record.is_present), f"{record} was redacted"
            unredacted = [each for each in partition.records if not each.is_redacted]
            self.oracle.redact(topic, partition, record)
            for each in unredacted:
                each.is_unannounced = each.is_redacted and any(URL in str(x) for x in warn.call_args_list)
            self._erasures += 1

    @step(has_topics, which=ANY)
    async def undo(self, which):
        undoable = [
            each
            for each in self.oracle.topics.values()
            if not all(x.is_present or x.state == MARKER for x in each.records)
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
        await self._delete(self._topic(which))

    async def _delete(self, topic):
        await self.log.delete_topic(topic.name)
        self.oracle.delete(topic, self.world.now_ms)

    @step(
        has_topics,
        which=ANY,
        readers=st.lists(one_of(*READERS), min_size=1, max_size=3, unique=True),
        ending=ENDINGS,
    )
    async def read(self, which, readers, ending):
        topic = self._topic(which)
        for reader in readers:
            starts = [partition.start for partition in topic.partitions]
            try:
                reading = asyncio.create_task(reader(self.log, topic, self.root))
                if reader in WAITING:
                    await self._unblock(reading, ending)
                check_reader = await reading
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
        await self._use_key(key_id, rewrite)

    async def _use_key(self, key_id, rewrite):
        if not self.has_keys:
            self.has_keys = True
            await self.log.close()
            await self._open()
        await self.log.use_key(key_id, rewrite=rewrite)
        self.oracle.use_key(key_id, rewrite=rewrite)
        self._erasures += rewrite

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
        plain = [(key, 10) for key in RECORD_KEYS], *[[(b"ada", 40 * KIB)]] * 2
        await self._send(topic, [*batches, *((each, None) for each in plain)])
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

    @step(
        has_topics,
        which=ANY,
        batches=st.lists(BATCHES, min_size=2, max_size=5),
        is_narrow=st.booleans(),
        then=one_of(*COMPACTED[1:3], None),
    )
    async def seal(self, which, batches, is_narrow, then):
        """Put batches into a sealed segment, and let the cleaner compact or move them."""
        topic = self._topic(which)
        if is_narrow:  # all records have one key, so the other partitions get only markers
            batches = [
                (
                    [(b"ada", size) for _, size in records],
                    transactional and (transactional[0], True, *transactional[2:]),
                )
                for records, transactional in batches
            ]
        await self._send(topic, [*batches, *[([(None, 40 * KIB)], None)] * 2])
        if then:
            await self._alter(topic, then)
        else:
            await self._redact(topic, RECORD_KEYS.index(None) % len(topic.partitions), -1)
        await self.wait(2)

    async def _restart(self, is_killed):
        if is_killed:
            await self._kill_when(lambda: True)
        else:
            await self.log.close()
            await self._open()

    async def _kill_when(self, is_due):
        """Restart from the files as they are in the middle of any work, if `is_due` within a few seconds."""
        before, failing, killed = self.data, self.store.failing, self.world.create_future()

        def look():
            if not killed.done() and is_due():
                self.data = shutil.copytree(before, self.root / f"data-{next(self._numbers)}")
                self.store.failing = EVERYTHING  # what the node does from now on has no effect
                killed.set_result(None)

        with patch.object(self.world, "on_turn", look), patch.object(self.store, "on_change", look):
            look()
            await asyncio.wait([killed], timeout=5)
        if killed.done():
            self._is_undisturbed = False
            await self.log.close()
            shutil.rmtree(before)
            self.store.failing = failing
            await self._open()

    @step(jump_ms=JUMPS_MS)
    async def jump(self, jump_ms):
        await self.world.jump(jump_ms / 1000)

    @step(back_ms=one_of(500, 5000) | JUMPS_MS)
    async def rewind(self, back_ms):
        """Set the clock back, but not to before a backup: its id is its time."""
        for backup, *_ in self.backups[-1:]:
            back_ms = min(back_ms, max(0, 1000 * (self.world.wall_s() - time_of(backup.id).timestamp()) - 2))
        self.world.behind_s += back_ms / 1000
        self._snapshot = None  # its time would be ahead
        await self.log.set_setting("log.time", "now")
        self._excuse_time_alarms()
        for oracle in (self.oracle, *(oracle for _, oracle, _ in self.backups)):
            oracle.rewinds.append((self.world.now_ms, back_ms))

    def _excuse_time_alarms(self):
        self._errors.buffer = [x for x in self._errors.buffer if "LOG_TIME_AHEAD" not in x.getMessage()]

    @step(jump_ms=st.just(0) | JUMPS_MS)
    async def settle(self, jump_ms):
        if self._had_outage:
            self.store.failing = ()
            await self.world.jump(object_store.PROBLEM_S)
            await self.wait(SETTLE_S / 3)
            self._had_outage = False
        await self.world.jump(jump_ms / 1000)
        if self.tiers:  # each restart is a start from disk
            await self.log.adopt_objects()
            self.oracle.announce_redactions()
        since_ms = self.world.now_ms
        archive = self.log._node._parts.raft_group.log.archive
        for _ in range(3):
            unlisted = archive.differences.unlisted
            await self.wait(SETTLE_S / 3)
        (node,) = (await self.log.status()).nodes
        assert (node.alarms, node.topics_to_rewrite) == ((), 0)
        stale = unlisted & archive.differences.unlisted
        assert not stale, f"the archive files {stale} were neither published nor deleted"
        local, listed = copies_in(self.data), listed_objects(self.log)
        self.oracle.check_settled(since_ms, node, copies := self._remote_copies(local, listed))
        self._check_ranges(copies)
        if self.tiers and not self.oracle.rewinds:
            await self._check_deleted(since_ms, listed)

    async def _check_deleted(self, since_ms, listed):
        """An owner deletes what it has released, unless it has lost the proof of that."""
        status, topics = await self.log.describe_tiering(), raft_group_of(self.log).machine.topics
        reclaim_ms, left = self.oracle.settings.now["log.reclaim_within"], []
        for name in self._published.keys() & self.store.current.keys() - listed:
            wait_ms = GRACE_MS if topics.with_id(ObjectName.parse(name).topic_id) else reclaim_ms
            if self._released[name] + wait_ms <= since_ms:
                left.append(name)
        assert len(left) <= status.unlisted_objects, f"the released objects {left} were not deleted"
        assert not (left and self._is_undisturbed), f"the releases of {left} were forgotten"

    def _check_ranges(self, copies):
        """Aborted ranges are few, and one is removed only when no file has its records."""
        machine = raft_group_of(self.log).machine
        assert machine.transaction_index.range_count < planner.MANY_RANGES, "aborted ranges are not removed"
        for topic in self.oracle.topics.values():
            for number, partition in enumerate(topic.partitions):
                aborted = machine.transaction_index.aborted(
                    (machine.topics.named(topic.name).topic_id, number)
                )
                ranges = [range(each.first, each.end) for own in aborted.values() for each in own]
                # A transaction whose records were all trimmed gets a range when it is aborted.
                assert all(each.stop >= partition.start for each in ranges), f"{ranges} outlast a trim"
                for record in partition.records[partition.start :]:
                    if record.state == ABORTED and not any(record.offset in each for each in ranges):
                        assert not copies[record.number], f"{record} has no range: {copies[record.number]}"

    # Tiered storage

    @step(has_tiering, which=ANY, change=one_of(*TIERED, UNTIERED), batches=st.lists(BATCHES, max_size=3))
    async def tier(self, which, change, batches):
        await self._tier(self._topic(which), change, batches)

    async def _tier(self, topic, change, batches):
        await self._alter(topic, change)
        await self._send(topic, [*batches, *[LARGE] * (0 if change == UNTIERED else 3)])

    @step(
        has_tiering,
        which=ANY,
        batches=st.lists(BATCHES, max_size=2),
        first=one_of(*MOMENTS[:3], None),
        cause=one_of(*CAUSES),
        second=one_of(*MOMENTS, None),
    )
    async def interrupt_tiering(self, which, batches, first, cause, second):
        """Kill the node while it uploads, make objects obsolete, and kill it while it replaces them."""
        await self._tier(topic := self._topic(which), self.tiers, batches)
        await self._kill_after(first)
        await self._make_obsolete(topic, cause)
        await self._kill_after(second)

    @step(
        has_tiering,
        which=ANY,
        failing=one_of(*OUTAGES, ()),
        is_expired=st.booleans(),
        cause=one_of(*CAUSES, None),
    )
    async def fail_store(self, which, failing, cause, is_expired=False):
        """A consumer meets a short outage. The requests in `failing` keep failing until the log settles."""
        topic, self._had_outage, self.store.failing = (
            self._topic(which),
            True,
            EXPIRED if is_expired else EVERYTHING,
        )
        self._is_undisturbed = False
        await self.world.jump(remote_cache.KEEP_S)  # empties the cache
        before = topic.readable
        reading = asyncio.create_task(_consume(self.log, topic.name))
        await asyncio.wait([reading], timeout=2)
        self.store.failing = failing
        await asyncio.sleep(remote_cache.RETRY_S)
        await self._unblock(reading, "abort")
        await asyncio.wait([reading])
        await self.wait(0)
        with suppress(QuorumlogError):
            missed = (before & topic.readable) - {(each.partition, each.offset) for each in reading.result()}
            assert not missed, f"{topic.name}: {sorted(missed)} were left out during an outage"
        await (self._make_obsolete(topic, cause) if cause else self._tier(topic, self.tiers, []))

    @step(
        has_tiering,
        which=ANY,
        delays=one_of("repeated", "late"),
        cause=one_of(*CAUSES, None),
        arrives=st.booleans(),
    )
    async def delay_puts(self, which, delays, cause, arrives):
        """Keep PUTs in flight, until after some objects are obsolete, or until a later step."""
        self.store.failing = ()
        await self.log.describe_tiering()  # an epoch that has left no manifest looks like a copy's
        if delays == "late":
            self._had_outage = True
            self._is_undisturbed = False
        with patch.object(self.store, "delays", delays):
            await self._tier(topic := self._topic(which), self.tiers, [])
            await self.wait(3)
        await self._make_obsolete(topic, cause)
        if arrives:
            await self.wait(6)
            await self._deliver_puts()

    @step(lambda self: self.store.in_flight)
    async def deliver_puts(self):
        await self._deliver_puts()

    async def _deliver_puts(self):
        """Apply the last PUTs in flight, which may arrive yet again. They are no sign of another cluster."""
        self.store.failing = ()
        await self.log.describe_tiering()
        await self.wait(0)
        for name, content in self.store.in_flight[-LATE_PUTS:]:
            version = self.store.current.get(name)
            is_deleted = version is None or version in self._foreign_records  # or back from an earlier repeat
            self.store.add(name, content)
            if is_deleted:  # only a later audit finds it
                self._foreign_records.add(self.store.current[name])
                self._published.pop(name, None)
        await self._restore_manifests()
        status = await self.log.describe_tiering()
        assert self._has_forked or not status.is_disputed, "a late manifest has started a dispute"

    @step(
        has_tiering,
        which=ANY,
        batches=st.lists(BATCHES, max_size=3),
        restarts=st.booleans(),
        changes=st.lists(
            st.tuples(one_of(*CAUSES, "redact", "commit", "abort", "compact"), PAUSES_S), max_size=3
        ),
    )
    async def restore_bucket(self, which, batches, restarts, changes):
        """Upload records, change their topic, and restore from the bucket after each change."""
        await self._tier(topic := self._topic(which), self.tiers, batches)
        await self.wait(3)
        if restarts:  # which leaves an older manifest
            await self._restart(is_killed=False)
        for change, pause_s in changes:
            if change in ("commit", "abort"):
                for name in list(self.oracle.transactions):
                    await self._end(name, change)
            elif change == "compact":
                await self._alter(topic, COMPACTED[1])
            else:
                await self._make_obsolete(topic, change)
            await self.wait(pause_s)
            await self._restore_manifests()
            if change == "delete":
                break

    @step(lambda self: self.tiers or self.backups)
    async def restore_all(self):
        """Restore every manifest and backup. Soon afterwards, the newest manifest is current."""
        await self._restore_manifests()
        for backup, oracle, _ in self.backups:
            await self._read_backup(backup, oracle)
        if self.tiers and not self.store.failing:
            await self.wait(2)
            own = [x for x in self.restores().manifests.values() if self._run_id in x.ownership.runs]
            check_current(max(own, key=lambda each: each.serial), self.oracle)

    def restores(self):
        return Restores(self.store, self.root / f"restores-{next(self._numbers)}")

    async def _restore_manifests(self):
        if self.store.current == self._restored:
            return
        self._restored = dict(self.store.current)
        restores = self.restores()
        await self.wait(0)
        redacted = redacted_in(self._histories.values())
        for wanted, manifest in restores.manifests.items():
            (run_id,) = manifest.ownership.runs
            await restores.check(wanted, self._histories[run_id], redacted)
        if self.world.behind_s:  # a manifest from before the rewind restores a log whose time is ahead
            self._excuse_time_alarms()

    @step(has_tiering)
    async def take_snapshot(self):
        """Copy the disk, as a volume snapshot does."""
        await self.wait(0)
        path = shutil.copytree(self.data, self.root / f"snapshot-{next(self._numbers)}")
        self._snapshot = Snapshot(
            path, deepcopy(self.oracle), self.log, self.store, self.world.now_ms, self._erasures
        )

    @step(
        has_tiering, which=ANY, cause=one_of(*CAUSES), is_beside=st.booleans(), runs_ms=one_of(0, 2 * DAY_MS)
    )
    async def run_copy(self, which, cause, is_beside, runs_ms):
        """A copy makes objects obsolete, beside the original or while that is down, and deletes none."""
        await self.wait(0)
        path = shutil.copytree(self.data, self.root / f"copy-{next(self._numbers)}")
        before, own = (
            listed_objects(self.log),
            (self.log, self.data, self.oracle, self._erasures, self.has_keys),
        )
        self._is_undisturbed, known = False, set(self.store.current)
        if not is_beside:
            await self.log.close()
        self.data, self.oracle = path, deepcopy(self.oracle)
        await self._open()
        self._has_forked = True
        try:
            await self._make_obsolete(self._topic(which), cause)
            for jump_ms in (0, runs_ms):
                await self.world.jump(jump_ms / 1000)
                await asyncio.sleep(SETTLE_S / 3)
            if is_beside and not self.store.failing:
                for log in (self.log, own[0]):
                    assert (await log.describe_tiering()).is_disputed
        finally:
            await self.log.close()
            self.log, self.data, self.oracle, self._erasures, self.has_keys = own
        if not is_beside:
            assert before <= self.store.current.keys(), "a copy has deleted the original's objects"
            await self._open()
        added = self.store.current.keys() - known - listed_objects(self.log)
        self._foreign_records |= {self.store.current[name] for name in added}

    @step(
        lambda self: self._snapshot,
        cause=one_of(*CAUSES, None),
        which=ANY,
        jump_ms=one_of(0, HOUR_MS, 2 * DAY_MS),
    )
    async def roll_back(self, cause, which, jump_ms):
        """Return to the snapshot. Its records are readable, unless erased or past the grace period."""
        snapshot, self._snapshot, self.store.failing = self._snapshot, None, ()
        if cause and self.oracle.topics:
            await self.log.adopt_objects()
            await self._make_obsolete(self._topic(which), cause)
            await self.wait(SETTLE_S / 2)
        await self.world.jump(jump_ms / 1000)
        await self.wait(SETTLE_S / 3)
        future, offsets = listed_objects(self.log), await remote_offsets(self.log)
        await self.log.describe_tiering()  # the manifest is current
        is_whole = snapshot.check_objects(self.store, self.oracle, self.world.now_ms, self._erasures)
        await self.log.close()
        self._is_undisturbed, known, data = False, set(self.store.current), self.data
        self.data = snapshot.path
        self._has_forked = True
        await self._open(snapshot.oracle)
        if is_whole:  # the run continues from it
            self.oracle, self.backups, self._published = snapshot.oracle, [], {}
            shutil.rmtree(self.place, ignore_errors=True)
            self._abandoned, self._erasures_at_rollback = future - snapshot.known, self._erasures
            self._was_erasing = snapshot.is_erasing
            self._foreign_records |= {
                x for x, name in self.store.versions.items() if name not in snapshot.listed
            }
            return
        await asyncio.sleep(SETTLE_S)
        await snapshot.check_successors(self.log, offsets)
        await self.log.close()
        self._errors.buffer.clear()
        self._foreign_records |= {self.store.current[name] for name in self.store.current.keys() - known}
        self.data = data
        await self._open()

    @step(has_tiering)
    async def purge(self):
        self.store.failing = ()
        await self.log.adopt_objects()
        before = set(self.store.current) - listed_objects(self.log)
        self._erasures += 1
        await self.log.purge_objects()
        folder = raft_group_of(self.log).machine.object_folder.hex()
        left = {
            x for x in before & self._published.keys() & self.store.current.keys() if x.startswith(folder)
        }
        assert not left, f"{left} were not purged"

    async def _make_obsolete(self, topic, cause):
        if cause == "redact" and topic.present:
            await self._redact(topic, *min(topic.present, key=lambda place: place[1]))
        elif cause == "rotate":
            await self._use_key(next(each for each in KEYS if each != self.oracle.key_id), rewrite=True)
        elif cause == "trim":
            for number, partition in enumerate(topic.partitions):
                await self.log.trim_topic(topic.name, len(partition.records), partition=number)
                partition.trimmed = len(partition.records)
        elif cause == "untier":
            await self._alter(topic, UNTIERED)
        elif cause == "delete":
            await self._delete(topic)

    async def _kill_after(self, moment):
        store, stubs = self.store, self._stubs()
        uploads, deletions = store.uploads, store.deletions
        conditions = {
            "upload": lambda: store.uploads > uploads,
            "stub": lambda: store.uploads > uploads and not self.world.is_rewriting,
            "entry": lambda: self._stubs() != stubs,
            "deletion": lambda: store.deletions > deletions,
        }
        await (self._kill_when(conditions[moment]) if moment else asyncio.sleep(3))
        await self.wait(0)

    def _stubs(self):
        return {x for each in raft_group_of(self.log).machine.archives.topics.values() for x in each.remote}

    def _own_objects(self):
        versions = self.store.versions.items()
        return {each: name for each, name in versions if each not in self._foreign and ObjectName.parse(name)}

    def _remote_copies(self, copies, only=None):
        """Add the copies in every version of this cluster's objects, or of those in `only`."""
        versions = self.store.versions
        others = {*self._foreign, *self._foreign_records}
        own = {x for x, name in versions.items() if (name in only if only is not None else x not in others)}
        for number, found in copies_in(self.store.directory).items():
            copies[number] |= {(key_id, REMOTE + file) for key_id, file in found if file in own}
        return copies

    async def _check_store(self):
        machine, now_ms = raft_group_of(self.log).machine, self.world.now_ms
        listed = listed_objects(self.log) if self.tiers else set()
        for name in self._published.keys() - listed:
            is_deleted = machine.topics.with_id(ObjectName.parse(name).topic_id) is None
            if self._published[name] != is_deleted:
                self._published[name], self._released[name] = is_deleted, now_ms
        self._published |= dict.fromkeys(listed)
        if not self._is_undisturbed and (custody := self.log._node.services.cleaner.custody):
            self._has_forked |= bool(custody.keeper.foreign)  # an outage can cost the proof of descent
        assert self._foreign.items() <= self.store.versions.items(), "another cluster's object was deleted"
        if self._erasures == self._erasures_at_rollback and not self._was_erasing:
            assert self._abandoned <= self.store.current.keys(), "an object of the lost future was deleted"
        if self._own_objects() and not machine.redactions.topics:
            self.oracle.check_erased(self._remote_copies(defaultdict(set)))

    # Backups

    @step(kind=one_of("incremental", "full", "offline"), ending=ENDINGS, which=ANY)
    async def back_up(self, kind, ending, which):
        await self.wait(0.002)  # its id is its millisecond, and here a whole backup takes less
        moments, target = {0: deepcopy(self.oracle)}, open_target(str(self.place))
        maker = partial(BackupMaker, target=target, bytes_per_s=0, report=_ignore, is_full=kind == "full")
        if kind == "offline":
            await self.log.close()
            with read_directory(self.data, KEYRING) as stopped:
                backup = await maker(stopped).make()
            await self._open()
        else:
            making = asyncio.create_task(maker(ClusterReader(self.log)).make())
            moments |= await self._unblock(making, ending)
            backup = await making
        oracle = moments[max(index for index in moments if index <= backup.raft_index)]
        self.backups.append((backup, oracle, oracle.back_up(is_offline=kind == "offline")))
        seen = await self._read_backup(backup, oracle)
        if oracle.topics:
            name = _pick(oracle.topics, which)
            await self._restore_topic(backup, seen.topics[name], oracle.topics[name])

    @step(has_backups, keep_last=one_of(1, 2), keep_within=one_of(None, timedelta(hours=1)))
    async def prune(self, keep_last, keep_within):
        target = open_target(str(self.place))
        newest_first = {}  # by cluster: a restore makes a new one
        for backup, *_ in reversed(self.backups):
            newest_first.setdefault(cluster_id_of(target, backup), []).append(backup.id)
        prune(target, keep_last=keep_last, keep_within=keep_within)
        kept = {
            each
            for ids in newest_first.values()
            for age, each in enumerate(ids)
            if age < keep_last or (keep_within and time_of(ids[0]) - time_of(each) <= keep_within)
        }
        self.backups = [each for each in self.backups if each[0].id in kept]
        assert backup_ids(target) == [backup.id for backup, *_ in self.backups]
        for backup, oracle, _ in self.backups:
            await self._read_backup(backup, oracle)
        left = copies_in(self.place).keys() - set().union(*(held for *_, held in self.backups))
        assert not left, f"records {left} are left in the backups' place, and no backup has them"

    @step(has_backups, which=ANY)
    async def restore(self, which):
        backup, oracle, _ = _pick(self.backups, which)
        await self.log.close()
        shutil.rmtree(self.data)
        self._foreign, self._published = dict(self.store.versions), {}
        self._snapshot, self._abandoned = None, set()
        restore(backup, open_target(str(self.place)), self.data, "n1", backup.cluster, _ignore)
        self.oracle = deepcopy(oracle)
        await self._open()
        self.oracle.restored((await self.log.status()).nodes[0].log_start)

    @step(has_backups, which=ANY)
    async def restore_twice(self, which):
        """Two clusters from one backup have its records, and share no new producer id."""
        backup, oracle, _ = _pick(self.backups, which)
        issued = []
        for _ in range(2):
            path = self.root / f"twin-{next(self._numbers)}"
            restore(backup, open_target(str(self.place)), path, "n1", backup.cluster, _ignore, bucket="none")
            async with quorumlog.open_async(path, settings=self._fork_settings()) as log:
                await self.observe(log, deepcopy(oracle))
                await end_transaction(log, "twin", "fence")
                issued.append(raft_group_of(log).machine.kafka_transactions.named("twin").producer_id)
        assert issued[0] != issued[1]

    async def _read_backup(self, backup, oracle):
        check(backup, open_target(str(self.place)), _ignore)
        settings = self._fork_settings()
        async with quorumlog.open_async(f"backup:{self.place}@{backup.id}", settings=settings) as fork:
            await self.observe(fork, seen := deepcopy(oracle))
        return seen

    async def _restore_topic(self, backup, least, most):
        """The backup has a topic as it was at some time between two observations."""
        async with quorumlog.open_async(self.root / f"copy-{backup.id}", settings=SMALL) as log:
            log._node.services.leader_tasks.stop()  # the copy has the topic's limits
            restorer = TopicRestorer(log, _ignore, KEYRING)
            await restorer.restore(
                backup, open_target(str(self.place)), most.name, "copy", resumes=False, allows_expiry=True
            )
            got = [each.headers for each in sorted(await _consume(log, "copy"), key=lambda x: x.partition)]
        needed = [each.headers for each in least.records if each.is_present]
        expected = [each.headers for each in most.records if each.is_present and each.headers in got + needed]
        assert got == expected, f"{most.name}: {got} were restored, expected {expected}"

    # Observing

    async def wait(self, seconds):
        await asyncio.sleep(seconds)
        await self.observe(self.log, self.oracle)
        await self._check_store()
        if self.tiers:  # the others wait for an adoption
            self._errors.buffer = [x for x in self._errors.buffer if "tiering adopt" not in x.getMessage()]
        if self._had_outage:
            alarms = "TIERING_FAILED", "CLEANER_BLOCKED"
            self._errors.buffer = [
                x for x in self._errors.buffer if not any(y in x.getMessage() for y in alarms)
            ]
        assert not self.world.problems, self.world.problems
        assert not self._errors.buffer, self._errors.format(self._errors.buffer[0])

    async def observe(self, log, oracle, undone=None):
        """Read every topic, and again if the cleaner has changed one meanwhile."""
        read = described = None
        while (now := await log.list_topics()) != described:
            described = now
            assert [each.name for each in described] == sorted(oracle.topics)
            try:
                read = {each.name: await _read_all(log, oracle.topics[each.name], each) for each in described}
            except (OffsetOutOfRange, Refusal):
                assert described != await log.list_topics()
        (node,), now_ms = (await log.status()).nodes, self.world.now_ms
        for shown in described:
            topic = oracle.topics[shown.name]
            for each in shown.partitions:
                (stored, end), (committed, stable_end), *others = read[shown.name][each.partition]
                native, by_offset, responses, starts = others
                extent = each.partition, each.start_offset, each.high_watermark
                oracle.observe(topic, *extent, stored, node, now_ms, is_undone=topic is undone)
                partition, place = topic.partitions[each.partition], f"{topic.name}/{each.partition}"
                check_stable(partition, native, f"{place}: a native consumer")
                check_each_offset(partition, *by_offset, native, place)
                check_cursors(each.partition, partition, responses, native, place)
                check_last_records(partition, starts, place)
                check_stable(partition, committed, f"{place}: a read_committed consumer")
                assert (stable_end, end) == (partition.stable_end, each.high_watermark), f"{place}: ends"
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

    def _fork_settings(self):
        return {**SMALL, **self._settings(), "log.clean_mb_per_s": 0}

    async def _open(self, oracle=None):
        self.log = quorumlog.open_async(self.data, settings=self._settings())
        with patch.object(assembly, "Network", object):  # only a node on a network may tier
            await self.log.connect()
        self._histories[self._run_id] = oracle or self.oracle

    @property
    def _run_id(self):
        return raft_group_of(self.log).consensus.config.listeners["run"]

    async def _send(self, topic, batches):
        async with self.log.producer() as producer:
            for batch, transactional in batches:
                if self.has_keys and self.oracle.key_id is None:
                    self.oracle.use_key(next(iter(KEYS)))
                name, adds_all, writes, ending = (self.many_ranges and transactional) or ("", False, 1, None)
                places = [RECORD_KEYS.index(key) % len(topic.partitions) for key, _ in batch]
                if name:
                    await self._add(name, topic, range(len(topic.partitions)) if adds_all else places)
                if writes:
                    await self._write(producer, topic, batch, places, name)
                if ending:
                    await self._end(name, ending)

    async def _write(self, producer, topic, batch, places, name):
        records = [Record(next(self._numbers), key, size) for key, size in batch]
        now_ms = self.world.now_ms
        outgoing = [
            ProducerRecord(each.value, each.key, each.headers, number)
            for each, number in zip(records, places, strict=True)
        ]
        is_kafka = bool(name) or records[0].number % 2 == 1
        if is_kafka:
            stored = await send_as_kafka(self.log, topic.name, outgoing, now_ms, name)
        else:
            sent = await producer.send_records(topic.name, outgoing)
            stored = [(each.offset, raft_index_in(each.token)) for each in sent]
        for record, number, (offset, raft_index) in zip(records, places, stored, strict=True):
            record.offset, record.raft_index, record.is_kafka = offset, raft_index, is_kafka
            record.append_ms = record.seen_ms = now_ms
            self.oracle.append(topic.partitions[number], record)
            if name:
                record.state = OPEN
                self.oracle.transactions[name][topic.name, number].append(record)

    async def _add(self, name, topic, numbers):
        await add_partitions(self.log, name, topic.name, numbers)
        topic.has_transactions = True
        for number in numbers:
            self.oracle.transactions.setdefault(name, {}).setdefault((topic.name, number), [])

    async def _end(self, name, ending):
        now_ms = self.world.now_ms
        index = await end_transaction(self.log, name, ending)
        fields = {"raft_index": index, "state": MARKER, "append_ms": now_ms, "is_present": False}
        marker = lambda offset: Record(next(self._numbers), None, None, offset, **fields)  # noqa: E731
        self.oracle.end_transaction(name, COMMITTED if ending == "commit" else ABORTED, marker)
        return index

    async def _unblock(self, task, ending):
        """End transactions while a task waits for them. Return the oracle after each, by Raft index."""
        moments = {}
        for name in list(self.oracle.transactions):
            if (await asyncio.wait([task], timeout=0.5))[0]:
                break
            index = await self._end(name, ending)
            moments[index] = deepcopy(self.oracle)
        return moments


async def _read_all(log, topic, shown):
    """Return, by partition, what Kafka's two isolation levels, a native consumer, read() and cursors get."""
    native, found = [] if topic.has_open_records else await _consume(log, topic.name), []
    responses, plans = await read_with_cursors(log, topic.name), await plan_trims(log, shown)
    for each in shown.partitions:
        number = each.partition
        own = [record for record in native if record.partition == number]
        stored = committed = own, each.high_watermark
        if topic.has_transactions:
            stored = await fetch_as_kafka(log, topic.name, number, Isolation.UNCOMMITTED, KIB * KIB)
            committed = await fetch_as_kafka(log, topic.name, number, Isolation.COMMITTED, 200)
        if topic.has_open_records:
            own = await _consume(log, topic.name, end=committed[1], partitions=[number])
        by_offset = await read_each_offset(log, topic.name, number, each.high_watermark)
        starts = {count: plan.offsets[number].stop for count, plan in plans.items()}
        found.append((stored, committed, own, by_offset, responses, starts))
    return found


async def _consume(log, name, end="latest", partitions=None):
    async with log.consumer(name, end=end, partitions=partitions) as consumer:
        return [record async for record in consumer]


def _options(settings):
    is_count = ("cleanup", "retention_records", "retention_bytes", "local_retention_bytes").__contains__
    return {name: value if is_count(name) else f"{value // 1000}s" for name, value in settings.items()}


def _pick(choices, number):
    choices = list(choices)
    return choices[number % len(choices)]


def _ignore(*_progress):
    pass
