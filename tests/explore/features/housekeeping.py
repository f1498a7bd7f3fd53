"""Housekeeping: an operator's actions that move or delete records, through the public calls."""

import asyncio
import time
from contextlib import asynccontextmanager, suppress

from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import OutcomeUnknown, TopicExists
from quorumlog.copying.copier import Copier, CopyPlan

AGE_S = 1  # of every limit by age
# The settings of a topic that is compacted only during Housekeeping.compact().
COMPACTED = {"cleanup": "compact", "min_compaction_lag": "1h", "delete_retention": f"{AGE_S}s"}
_TOPIC_LIMITS = {
    "retention by age": {"retention_ms": 1000 * AGE_S},
    "retention by size": {"retention_bytes": 1},
    "retention by count": {"retention_records": 1},
}
_LOG_LIMITS = {
    "log retention by age": ("log.retention_age", f"{AGE_S}s"),
    "log retention by size": ("log.retention_bytes", "128KiB"),
}
LIMITS = (*_TOPIC_LIMITS, *_LOG_LIMITS)
_FILLER = "filler"
_CLEANER_S = 1.2  # it looks once a second


class Housekeeping:
    def __init__(self, scene, client):
        self._scene, self._client, self._numbers = scene, client, scene.numbers

    async def begin(self):
        await self._client.create_topic(_FILLER)
        await self._client.set_setting("log.replay_bytes", "1B")  # or the log would keep all of its segments

    async def create(self, topic, partitions, **settings):
        with suppress(TopicExists):  # a retry after a lost response
            await repeated(self._client.create_topic, topic, partitions, **settings)

    async def limit(self, topic, name):
        """Apply one of LIMITS for a few seconds. Return the moment after which it deletes nothing."""
        if name in _TOPIC_LIMITS:
            async with self._setting(topic, _TOPIC_LIMITS[name], dict.fromkeys(_TOPIC_LIMITS[name], 0)):
                await asyncio.sleep(AGE_S + _CLEANER_S)
        else:
            key, value = _LOG_LIMITS[name]
            await repeated(self._client.set_setting, key, value)
            await self._seal()
            await repeated(self._client.set_setting, key, "none")
        return await self._cleaner_has_ended()

    async def compact(self, topic, other_key=None):
        """Compact a topic that has the settings COMPACTED. Writes of `other_key` cause further passes."""
        eager = {"min_compaction_lag": "0s", "max_compaction_lag": "1s"}
        async with self._setting(topic, eager, {"min_compaction_lag": "1h", "max_compaction_lag": "0s"}):
            await self._seal(other_key and (topic, other_key))
        return await self._cleaner_has_ended()

    @asynccontextmanager
    async def _setting(self, topic, during, after):
        await repeated(self._client.alter_topic, topic, **during)
        yield
        await repeated(self._client.alter_topic, topic, **after)

    async def _seal(self, also=None):
        for _ in range(4 if also else 3):
            if also:
                await self._client.append(also[0], b"", also[1])
            for _ in range(2):
                await self._client.append(_FILLER, bytes(70_000))
            await asyncio.sleep(_CLEANER_S)

    async def _cleaner_has_ended(self):
        await asyncio.sleep(0.5)
        return time.monotonic()

    async def copy(self, topic):
        """Copy a topic as `quorumlog copy` does, and return the new name."""
        client, name = self._client.unchecked, f"copy-{next(self._numbers)}"
        await Copier(client, client, CopyPlan(topic, name, skip_missing=True), _ignore).run()
        return name

    async def restore_topic(self, topic):
        """Back the cluster up, restore one topic from that, and return the new name."""
        backup, target = await self._back_up()
        name = f"restored-{next(self._numbers)}"
        restorer = TopicRestorer(self._client.unchecked, _ignore)
        await restorer.restore(backup, target, topic, name, resumes=False)
        return name

    async def restore_cluster(self):
        """Back the cluster up, and replace all disks with that. The client is closed afterwards."""
        backup, target = await self._back_up()
        await self._client.close()
        self._scene.cluster.restore(backup, target, self._scene.directory / f"nodes-{next(self._numbers)}")

    async def _back_up(self):
        target = open_target(str(self._scene.directory / f"backups-{next(self._numbers)}"))
        return await BackupMaker(ClusterReader(self._client.unchecked), target, 0, _ignore).make(), target


async def repeated(call, *arguments, **named):
    """Repeat a call that is safe to repeat, until its outcome is known."""
    while True:
        try:
            return await call(*arguments, **named)
        except OutcomeUnknown:
            continue


def _ignore(*_):
    pass
