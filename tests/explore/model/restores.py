"""Restores from the bucket, and their rule.

Each acknowledged record is restored or reported as missing, and no redacted or aborted one returns.
"""

from __future__ import annotations

from contextlib import contextmanager
from itertools import count
from unittest.mock import patch

import quorumlog
from quorumlog.backup import __main__ as jobs
from quorumlog.backup.bucket_source import BucketSource
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import OffsetOutOfRange
from quorumlog.storage.format.keyring import Keyring
from quorumlog.storage.tiering.manifest import index_of, read_manifest
from tests.explore.model.disk import KEYS
from tests.explore.model.oracle import COMMITTED
from tests.explore.model.store import URL, StoreClient
from tests.support.keys import write_keys

REPORTS = "missing", "not_uploaded", "undecided"


class Restores:
    """Restores from a copy of the bucket. The log keeps running meanwhile."""

    def __init__(self, store, directory):
        directory.mkdir()
        self._client = StoreClient(store.copy(directory / "store"), "read", URL)
        self._paths = (directory / str(number) for number in count())
        self.settings = {
            "encryption.key_file": write_keys(directory / "keys", *KEYS.values()),
            "log.segment_bytes": "64KiB",
        }
        names = filter(index_of, store.current)
        self.manifests = {name.rpartition("-")[2]: read_manifest(self._client, name) for name in names}

    async def whole(self, wanted=""):
        """Return the report, and the records by topic name."""
        path = next(self._paths)
        job = {"directory": path, "node_id": "n1", "cluster": "", "keep_all": True, "bucket": "none"}
        with self._as_bucket():
            report = jobs._restore({"target": URL, "id": wanted, **job}, self._client)
        async with quorumlog.open_async(path, settings=self.settings) as log:
            log._node.services.leader_tasks.stop()  # the topics have limits
            return report, {each.name: await _read(log, each) for each in await log.list_topics()}

    async def topic(self, topic, wanted=""):
        """Return the report and the records."""
        with self._as_bucket():
            backup, source = jobs._find_source({"target": URL, "id": wanted, "topic": topic}, self._client)
        async with quorumlog.open_async(next(self._paths), settings=self.settings) as log:
            log._node.services.leader_tasks.stop()
            restorer = TopicRestorer(log, lambda *_: None, Keyring(KEYS.values()))
            await restorer.restore(
                backup, source, backup.topics[0].name, "copy", resumes=False, allows_expiry=True
            )
            return jobs._lacks(backup, source), await _read(log, await log.describe_topic("copy"))

    async def check(self, wanted, oracle, redacted):
        """Restore a manifest whole, and topic by topic. `redacted`: the places redacted in any history."""
        manifest = self.manifests[wanted]
        report, restored = await self.whole(wanted)
        for state in manifest.state.topics:
            topic = oracle.all_topics[state.topic_id]
            check_restored(topic, state, restored[state.name], report, redacted)
            for each in restored[state.name]:
                assert each.headers == topic.partitions[each.partition].records[each.offset].headers
        releases = manifest.releases
        stored = {
            x
            for x, stub in zip(releases.topic_ids, releases.stubs, strict=True)
            if stub in releases.restorable
        }
        for state in (*manifest.state.topics, *(x for x in manifest.former.topics if x.topic_id in stored)):
            report, read = await self.topic(f"{state.name}@{state.topic_id}", wanted)
            check_restored(oracle.all_topics[state.topic_id], state, read, report, redacted)

    @contextmanager
    def _as_bucket(self):
        class Source(BucketSource):
            _client = self._client
            folders = self._client.folders

        with patch.multiple(jobs, BucketSource=Source, _emit=lambda **_: None):
            yield


def check_restored(topic, state, read, report, redacted):
    for number, partition in enumerate(topic.partitions):
        known = {record.headers: record for record in partition.records}
        offsets = []
        for each in (each for each in read if each.partition == number):
            record = known[each.headers]
            assert (each.key, each.value) == (record.key, record.value), f"{record} has changed"
            assert record.state == COMMITTED, f"{record} was restored"
            assert record.is_unannounced or not record.is_redacted, f"{record} was redacted, and is back"
            offsets.append(record.offset)
        assert offsets == sorted(set(offsets)), f"{topic.name}/{number}: restored {offsets}"
        accounted = set(offsets)
        for each in (each for kind in REPORTS for each in report.get(kind, ())):
            if (each["topic"], each["partition"]) == (topic.name, number):
                accounted.update(range(each["first"], each["end"]))
        extent = state.partitions[number]  # the report gives the time of its end
        for record in partition.records[extent.start_offset : extent.next_offset]:
            is_owed = record.state == COMMITTED and record.is_present and not record.was_undone
            if is_owed and (topic.topic_id, number, record.offset) not in redacted:
                assert record.offset in accounted, f"{record} is neither restored nor reported: {report}"


def check_current(manifest, oracle):
    """A manifest has the offsets and the open transactions of each tiered topic."""
    states = {each.topic_id: each for each in manifest.state.topics}
    undecided = {each.topic_id for each in manifest.state.partition_transactions if each.open}
    for topic in oracle.topics.values():
        if topic.settings.now["local_retention"] or topic.settings.now["local_retention_bytes"]:
            assert (topic.topic_id in undecided) == topic.has_open_records, (
                f"{topic.name}: stale transactions"
            )
            for partition, extent in zip(topic.partitions, states[topic.topic_id].partitions, strict=True):
                assert extent.next_offset == len(partition.records), f"{topic.name}: a stale end offset"
                assert partition.trimmed <= extent.start_offset <= partition.start


def redacted_in(oracles):
    """Return the topic id, partition and offset of each redacted record."""
    return {
        (topic_id, number, record.offset)
        for oracle in oracles
        for topic_id, topic in oracle.all_topics.items()
        for number, partition in enumerate(topic.partitions)
        for record in partition.records
        if record.is_redacted
    }


async def _read(log, topic):
    """Read a topic, past its gaps."""
    found = []
    for each in topic.partitions:
        start = each.start_offset
        while start < each.high_watermark:
            try:
                async with log.consumer(
                    topic.name, partitions=[each.partition], start=start, end="latest"
                ) as consumer:
                    async for record in consumer:
                        found.append(record)
                break
            except OffsetOutOfRange as error:
                start = error.earliest
    return found
