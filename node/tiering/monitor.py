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

from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.cleaner.cleaner import Cleaner
from quorumlog.node.cleaner.local_window import local_window, object_bytes_for
from quorumlog.node.config.node_config import LogConfig
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.object_store import Damage
from quorumlog.node.tiering import keeper
from quorumlog.node.tiering.bucket_check import check_bucket
from quorumlog.node.tiering.custody import Custody
from quorumlog.node.tiering.inventory import locate
from quorumlog.proto import service_pb2
from quorumlog.raft.base.alarms import Alarm
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from quorumlog.storage.errors import StorageError

logger = logging.getLogger("quorumlog.node.cleaner.tiering_monitor")  # stable in log output

PAUSE_S: Final = 1.0
CHECK_S: Final = 60.0  # whether this node sees the cluster's bucket
RECHECK_S: Final = 30.0  # of a damaged object, which an operator may have restored
_HEADROOM_BYTES_MIN: Final = 32 << 20
_SHARE: Final = 20  # a slow measurement is followed by a pause this many times as long
_DISPUTE: Final = (
    "a second cluster uses the same objects, so neither deletes any; stop one of the two for good, then run "
    "`quorumlog tiering adopt` on the other"
)


class TieringMonitor:
    """Measures the tiered topics, expires the cache, and raises TIERING_FAILED and OBJECT_DAMAGED."""

    def __init__(self, raft_group: RaftGroup, config: LogConfig, cleaner: Cleaner[Custody]) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._store = raft_group.reader.store
        self._object_bytes = object_bytes_for(config.segment_bytes)
        self._limits = config.retention
        # A move needs twice its size, and must take at least one segment.
        self._headroom_bytes = max(_HEADROOM_BYTES_MIN, 3 * config.segment_bytes)
        self._cleaner = cleaner
        self._alarms: set[str] = set()
        self._described: dict[int, str] = {}  # the offsets of damaged objects, by stub
        self._check_problem = ""  # why this node cannot tell whether it sees the cluster's bucket
        self._failure = ""  # the text of the raised alarm, which stays while the errors vary
        self._measure_at_s = self._recheck_at_s = -math.inf

    async def run(self) -> None:
        """Repeat until cancelled."""
        loop = asyncio.get_running_loop()
        async with asyncio.TaskGroup() as requests:
            while True:
                await asyncio.sleep(PAUSE_S)
                self._raft_group.reader.remote.expire()
                await self._update_alarms()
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

    async def check_bucket(self) -> None:
        """Repeat until cancelled. The first check also loads the S3 client, before a reader has to wait."""
        loop, checked, check_at_s = asyncio.get_running_loop(), "", -math.inf
        while True:
            await asyncio.sleep(PAUSE_S)
            url = self._machine.tiering.bucket if self._raft_group.may_tier and self._machine.birth_id else ""
            if not url:
                self._check_problem = self._store.mismatch = checked = ""
            elif self._raft_group.is_current and (url != checked or loop.time() >= check_at_s):
                try:
                    await check_bucket(self._raft_group)
                    self._check_problem = ""
                except StorageError as error:
                    self._check_problem = str(error)
                checked, check_at_s = url, loop.time() + (keeper.CHECK_S if self._check_problem else CHECK_S)

    async def _measure_all(self) -> None:
        topics, measured = self._machine.tiering.topics(), {}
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

    async def _update_alarms(self) -> None:
        damaged, archives = self._store.damaged, self._machine.archives.topics
        custody, alarms = self._cleaner.custody, {}
        for stub, damage in list(damaged.items()):
            if stub not in archives.get(damage.remote.name.topic_id, NOT_ARCHIVED).remote:
                damaged.pop(stub, None)
            else:
                alarms[await self._damage_alarm(damage)] = f"its records are unreadable: {damage.problem}"
        self._described = {stub: alarm for stub, alarm in self._described.items() if stub in damaged}
        problem = self._cleaner.stats.transfer_problem or (
            custody.problem if custody else self._check_problem
        )
        problem = problem or self._store.problem
        self._failure = problem and (self._failure or " ".join(problem.split())[:400])
        is_disputed = custody and custody.keeper.ownership and custody.keeper.ownership.is_disputed
        for each in filter(None, (self._store.mismatch or self._failure, _DISPUTE if is_disputed else "")):
            alarms[f"{Alarm.TIERING_FAILED} {each}"] = "tiered storage is not working"
        for alarm in self._alarms - alarms.keys():
            self._raft_group.consensus.set_alarm(alarm, "")
        for alarm in alarms.keys() - self._alarms:
            self._raft_group.consensus.set_alarm(alarm, alarms[alarm])
        self._alarms = set(alarms)

    async def _damage_alarm(self, damage: Damage) -> str:
        _, topic_id, stub, _ = damage.remote.name
        with suppress(StorageError):  # this node lacks a file of the topic
            if stub not in self._described and (found := await locate(self._raft_group, topic_id, stub)):
                self._described[stub] = f" ({found.offsets})"
        return f"{Alarm.OBJECT_DAMAGED} {damage.url}{self._described.get(stub, '')}"
