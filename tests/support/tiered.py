"""An embedded log with a tiered topic."""

from __future__ import annotations

import random
import shutil
from contextlib import asynccontextmanager, suppress

import quorumlog
from tests.support.waiting import until

SETTINGS = {"log.segment_bytes": "64KiB", "log.replay_bytes": "1B"}
NO_GRACE = {"tiering.grace_period": "0s", "log.reclaim_within": "1ms"}


def value_of(number, size=4000):
    return (b"<record %d>" % number + random.Random(number).randbytes(size))[:size]


class Tiered:
    """A log with the topic `events`, whose records are numbered from 0 and spread over its partitions."""

    def __init__(self, path, seaweed, bucket, relay):
        self.path, self.seaweed, self.bucket, self.relay = path, seaweed, bucket, relay
        self.url = f"s3://{bucket}/tiered"
        self.count, self.partitions = 0, 2
        self.settings = {}

    async def open(self, cluster=None, *, may_tier=True, **settings):
        self.log = quorumlog.open_async(
            self.path, cluster=cluster, settings=SETTINGS | self.settings | settings
        )
        await self.log.connect()
        self.group = self.log._node._parts.raft_group
        self.group.may_tier = may_tier

    async def begin(self, partitions=2, count=120, **settings):
        self.partitions = partitions
        await self.log.set_setting("tiering.bucket", self.url)
        await self.log.create_topic("events", partitions, **settings or {"local_retention_bytes": 20_000})
        await self.send(count)
        await self.uploaded()

    async def trim(self, offset):
        for partition in range(self.partitions):
            await self.log.trim_topic("events", offset, partition=partition)

    async def send(self, count):
        async with self.log.producer() as producer:
            for number in range(self.count, self.count + count):
                await producer.send("events", value_of(number), partition=number % self.partitions)
        self.count += count

    async def uploaded(self):
        """Wait until all but the local window, and the segment and file that round it up, is remote."""

        async def is_done():
            tiered = (await self.log.describe_topic("events")).tiered
            is_current = tiered and tiered.local_bytes + tiered.remote_bytes >= self.count * 4000 - self.slack
            return is_current and tiered.local_bytes < 210_000 and not tiered.backlog_bytes

        await until(is_done, units=180, pause_s=0.1)  # each round starts a process

    async def redacted(self):
        """Wait until no redaction or key rotation has files left to rewrite."""
        await until(lambda: not self.group.machine.redactions.topics, units=180)  # as in `uploaded`

    slack = 0  # bytes that were deleted

    async def read(self, log=None, **options):
        async with (log or self.log).consumer("events", end="latest", **options) as consumer:
            return {each.offset * self.partitions + each.partition: each.value async for each in consumer}

    def expected(self, first=0, without=()):
        return {each: value_of(each) for each in range(first, self.count) if each not in without}

    @property
    def archived(self):
        return self.group.machine.archives.topics[self.group.machine.topics.named("events").topic_id]

    @property
    def alarms(self):
        return " | ".join(sorted(self.group.consensus.alarms))

    @property
    def custody(self):
        return self.log._node.services.cleaner.custody

    def versions(self):
        """The key and version id of every object with records."""
        return [each for each in self.seaweed.versions(self.bucket) if each[0].endswith(".data")]

    def keys(self, part=".data"):
        """The current objects with this in their name."""
        listed = self.seaweed.client.list_objects_v2(Bucket=self.bucket).get("Contents", ())
        return {each["Key"] for each in listed if part in each["Key"]}

    def key_of(self, number):
        """The object of the topic's file at this position."""
        (key,) = self.keys(f"{self.archived.files[number]:020}")
        return key

    def lose(self, key):
        self.seaweed.client.delete_object(Bucket=self.bucket, Key=key)

    def other(self, path):
        """Another log, not opened yet, that is expected to have the same records."""
        made = Tiered(path, self.seaweed, self.bucket, self.relay)
        made.partitions, made.count = self.partitions, self.count
        return made

    async def copy(self, path):
        """Stop the log, and copy its directory."""
        await self.log.close()
        shutil.copytree(self.path, path)
        return self.other(path)

    async def restart(self, **settings):
        await self.log.close()
        await self.open(**settings)

    @asynccontextmanager
    async def running(self, cluster=None, **settings):
        await self.open(cluster, **settings)
        try:
            yield self
        finally:
            await self.log.close()

    async def sweeps(self):
        """Wait for longer than a deletion that is due would take."""
        await until(lambda: self.custody and self.custody.keeper.ownership)
        for _ in range(2):
            await self.custody.keeper.sync()
            await self.custody.sweeper.sweep()

    async def without_grace(self):
        for key, value in NO_GRACE.items():
            await self.log.set_setting(key, value)

    def is_stored(self, secret):
        """Whether any version of an object, or any local file, has these bytes."""
        client = self.seaweed.client
        for key, version in self.versions():
            with suppress(client.exceptions.ClientError):  # a delete marker, or deleted meanwhile
                if secret in client.get_object(Bucket=self.bucket, Key=key, VersionId=version)["Body"].read():
                    return True
        return self.is_local(secret)

    def is_local(self, secret):
        for path in self.path.rglob("*"):
            with suppress(OSError):
                if secret in path.read_bytes():
                    return True
        return False
