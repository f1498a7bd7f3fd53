"""Adds a tiered topic and Kafka transactions to a data directory. make_release.py runs it with a release.

python -m tests.compat.golden.make_tiered DIRECTORY s3://BUCKET
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import quorumlog
from tests.compat.golden import make_transactions
from tests.explore.model.kafka import raft_group_of

SETTINGS = {"log.segment_bytes": "64KiB", "log.replay_bytes": "1B"}
VALUES = [b"%04d" % number * 500 for number in range(200)]  # one batch each, so that archiving merges them


async def make(directory: Path, bucket: str) -> None:
    """Write the records, and wait until at least half of them are only in the bucket."""
    async with quorumlog.open_async(directory, settings=SETTINGS) as log, log.producer() as producer:
        raft_group_of(log).may_tier = True
        await log.set_setting("tiering.bucket", bucket)
        await log.create_topic("history", 2, local_retention_bytes=20_000)
        for number, value in enumerate(VALUES):
            await producer.send("history", value, partition=number % 2)
        while True:
            tiered = (await log.describe_topic("history")).tiered
            if tiered and tiered.remote_bytes > sum(map(len, VALUES)) / 2 and not tiered.backlog_bytes:
                break
            await asyncio.sleep(0.1)
    await make_transactions.make(directory, "payments")


if __name__ == "__main__":
    asyncio.run(make(Path(sys.argv[1]), sys.argv[2]))
