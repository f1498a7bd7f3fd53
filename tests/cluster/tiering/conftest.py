"""One node in this process, with small files and short pauses, and a real store behind a relay."""

import os

import pytest

from quorumlog.node.cleaner import cleaner, rewrite_process
from quorumlog.node.reading import object_store, remote_cache
from quorumlog.node.tiering import keeper, monitor, sweeper
from quorumlog.raft.maintenance import archive_keeper, retention
from tests.support.object_store import FaultyRelay
from tests.support.tiered import Tiered
from tests.support.waiting import UNIT_S
from tests.support.wheel import TOP


@pytest.fixture
def eager(monkeypatch):
    for module, name, value in (
        (rewrite_process, "MODULE", "eager_archive"),
        (cleaner, "PAUSE_S", 0.05),
        (retention, "CHECK_S", 0.05),
        (archive_keeper, "POLL_S", 0.05),
        (monitor, "PAUSE_S", 0.05),
        (monitor, "RECHECK_S", 0.2),
        (sweeper, "DELAY_S", 0.2),
        (keeper, "CHECK_S", 0.1),
        (monitor, "CHECK_S", 0.5),
        (remote_cache, "RETRY_S", 0.1),
        (object_store, "STALL_S", 2 * UNIT_S),
    ):
        monkeypatch.setattr(module, name, value)
    monkeypatch.syspath_prepend(path := str(TOP / "tests" / "support" / "eager_rewrites"))
    monkeypatch.setenv("PYTHONPATH", path, prepend=os.pathsep)


@pytest.fixture
async def tiered(tmp_path, seaweed, eager, request):
    bucket = seaweed.new_bucket(is_versioned=getattr(request, "param", "") == "versioned")
    with FaultyRelay(seaweed.port) as relay, seaweed.in_environment(relay.port):
        made = Tiered(tmp_path / "log", seaweed, bucket, relay)
        await made.open()
        try:
            yield made
        finally:
            relay.fault = None
            await made.log.close()
