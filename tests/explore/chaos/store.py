"""The object store of a run with tiered storage: SeaweedFS behind a relay that can fail."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorumlog.client import Client, InvalidRequest
from tests.support.object_store import FaultyRelay, Seaweed
from tests.support.waiting import UNIT_S

SETTINGS: Final = {"log.segment_bytes": "256KiB", "log.replay_bytes": "1B"}  # uploads begin within seconds
FAULTS: Final = "down", "silent", "throttled", "denied", "unanswered"
_UPLOAD_UNITS: Final = 60


class Store(NamedTuple):
    """A bucket, and the relay through which the nodes reach it."""

    url: str
    relay: FaultyRelay

    def tier(self, servers: Iterable[str], topics: Iterable[str]) -> None:
        """Make these topics upload their records as soon as possible."""
        with Client(list(servers)) as client:
            with suppress(InvalidRequest):  # on a busy machine, importing boto3 outlasts the leader's test
                client.set_setting("tiering.bucket", self.url)
            client.set_setting("tiering.bucket", self.url)
            for topic in topics:
                client.alter_topic(topic, local_retention="1s")


@contextmanager
def running() -> Iterator[Store]:
    """Start a store. Processes that are started inside the block use it, and no other."""
    with (
        tempfile.TemporaryDirectory(prefix="quorumlog-store-") as directory,
        Seaweed(Path(directory)) as seaweed,
        FaultyRelay(seaweed.port) as relay,
        seaweed.in_environment(relay.port),
    ):
        yield Store(f"s3://{seaweed.new_bucket(is_versioned=True)}/chaos", relay)


def check(servers: Iterable[str], topics: Iterable[str]) -> tuple[list[str], int]:
    """Wait until the uploads have caught up. Return the problems, and the topics' bytes in the store."""
    until_s = time.monotonic() + _UPLOAD_UNITS * UNIT_S
    with Client(list(servers)) as client:
        while True:
            found = [tiered for topic in topics if (tiered := client.describe_topic(topic).tiered)]
            remote, backlog = sum(x.remote_bytes for x in found), sum(x.backlog_bytes for x in found)
            if remote and not backlog:
                return [], remote
            if time.monotonic() > until_s:
                return [f"uploads do not keep up: {remote} bytes are remote, {backlog} are due"], remote
            time.sleep(0.5)
