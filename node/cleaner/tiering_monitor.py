"""Keeps this node's figures and alarms about tiered storage up to date. Every node runs it."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Final

from quorumlog.node import threads
from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.cleaner.local_window import local_window, object_bytes_for
from quorumlog.node.config.node_config import LogConfig
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.object_store import Damage
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.yield_budget import yield_now
from quorumlog.proto import service_pb2
from quorumlog.raft.base.alarms import Alarm
from quorumlog.storage.archive.archived_topic import NOT_ARCHIVED
from quorumlog.storage.errors import StorageError

logger = logging.getLogger(__name__)

PAUSE_S: Final = 1.0
RECHECK_S: Final = 30.0  # of a damaged object, which an operator may have restored
_HEADROOM_BYTES_MIN: Final = 32 << 20
_SHARE: Final = 20  # a slow measurement is followed by a pause this many times as long


class TieringMonitor:
    """Measures the tiered topics, expires the cache, and raises TIERING_FAILED and OBJECT_DAMAGED."""

    def __init__(self, raft_group: RaftGroup, config: LogConfig, cleaner: CleanerStats) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._store = raft_group.reader.store
        self._object_bytes = object_bytes_for(config.segment_bytes)
        self._limits = config.retention
        # A move needs twice its size, and must take at least one segment.
        self._headroom_bytes = max(_HEADROOM_BYTES_MIN, 3 * config.segment_bytes)
        self._cleaner = cleaner
        self._alarms: set[str] = set()
        self._prepared = ""  # the URL of the bucket
        self._failure = ""  # the text of the raised alarm, which stays while the errors vary
        self._measure_at_s = self._recheck_at_s = -math.inf

    async def run(self) -> None:
        """Repeat until cancelled."""
        loop = asyncio.get_running_loop()
        async with asyncio.TaskGroup() as requests:
            while True:
                await asyncio.sleep(PAUSE_S)
                self._raft_group.reader.remote.expire()
                self._update_alarms()
                if self._prepared != self._machine.tiering.bucket and self._raft_group.may_tier:
                    self._prepared = self._machine.tiering.bucket
                    requests.create_task(self._prepare())
                if (began_s := loop.time()) >= self._recheck_at_s and not self._store.stall:
                    self._recheck_at_s = began_s + RECHECK_S
                    for damage in self._store.damaged.values():
                        requests.create_task(self._store.check(damage.remote, damage.piece))
                if began_s >= self._measure_at_s:
                    try:
                        await self._measure_all()
                    except Exception:  # alarms must still be updated
                        logger.exception("cannot measure the tiered topics")
                    self._measure_at_s = loop.time() + _SHARE * (loop.time() - began_s)

    async def _prepare(self) -> None:
        """Load the S3 client before the first reader, who would take the delay for a silent store."""
        with suppress(StorageError):  # the first request reports it
            await threads.in_own_thread(self._store.bucket.prepare)

    async def _measure_all(self) -> None:
        tiering, measured = self._machine.tiering, {}
        topics = list(filter(tiering.uses_bucket, self._machine.topics)) if tiering.bucket else []
        # Without it, writes could fill the disks so far that nothing can be archived for an upload.
        self._raft_group.log.keep_headroom(self._headroom_bytes if topics else 0)
        for topic in topics:
            with suppress(StorageError):  # for example no free descriptor
                measured[topic.topic_id] = await self._raft_group.reader.look_up(
                    partial(self._measure, topic)
                )
            await yield_now()
        self._raft_group.tiered_bytes = measured

    def _movable(self, base: int) -> int:
        """Return the last segment up to `base` at which the log may start, or 0."""
        log, found = self._raft_group.log, 0
        spare_bytes = log.size_bytes - self._limits.agreed(self._machine.log_limits).replay_bytes
        for sealed, next_base in pairwise(log.bases):
            if next_base > base or (spare_bytes := spare_bytes - log.size_of(sealed)) < 0:
                break
            found = next_base if log.has_snapshot(next_base) else found
        return found

    def _measure(self, topic: Topic) -> service_pb2.TieredBytes:
        window = local_window(
            self._machine, topic, int(time.time() * 1000), self._object_bytes, self._movable
        )
        return service_pb2.TieredBytes(
            local_bytes=window.local_bytes,
            remote_bytes=self._machine.archives.topics.get(topic.topic_id, NOT_ARCHIVED).remote_bytes,
            backlog_bytes=window.due_file_bytes
            + (window.due_log_bytes if window.due_log_bytes >= window.object_bytes else 0),
        )

    def _update_alarms(self) -> None:
        damaged, archives = self._store.damaged, self._machine.archives.topics
        for stub, damage in list(damaged.items()):
            if stub not in archives.get(damage.remote.name.topic_id, NOT_ARCHIVED).remote:
                del damaged[stub]
        alarms = {f"{Alarm.OBJECT_DAMAGED} {each.url}": self._loss(each) for each in damaged.values()}
        problem = self._cleaner.transfer_problem or self._cleaner.delete_problem or self._store.problem
        self._failure = problem and (self._failure or " ".join(problem.split())[:400])
        if problem:
            alarms[f"{Alarm.TIERING_FAILED} {self._failure}"] = "tiered storage is not working"
        for alarm in self._alarms - alarms.keys():
            self._raft_group.consensus.set_alarm(alarm, "")
        for alarm in alarms.keys() - self._alarms:
            self._raft_group.consensus.set_alarm(alarm, alarms[alarm])
        self._alarms = set(alarms)

    def _loss(self, damage: Damage) -> str:
        topic = self._machine.topics.with_id(damage.remote.name.topic_id)
        return f"records of topic {topic.name if topic else ''} are unreadable: {damage.problem}"
