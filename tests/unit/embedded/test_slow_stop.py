"""A stop waits for any number of slow fsyncs, but not for a hung one."""

import threading
import time
from contextlib import suppress

import pytest

import quorumlog
from quorumlog.client import LogFailed
from quorumlog.raft import consensus
from quorumlog.storage.disk.platform import PLATFORM
from tests.support.embedded.cleaning import group_of
from tests.support.waiting import UNIT_S


async def why_stop_fails(path, monkeypatch, limit_s, sync):
    log = quorumlog.open_async(path)
    await log.connect()
    await log.create_topic("t")
    fail_stop = group_of(log).consensus._fail_stop
    monkeypatch.setattr(consensus, "DISK_S", limit_s)
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(PLATFORM, name, lambda _descriptor: sync())
    with suppress(LogFailed):
        await log.close()
    return fail_stop.why_failed


@pytest.mark.long
async def test_the_limit_applies_to_each_fsync(tmp_path, monkeypatch):
    assert not await why_stop_fails(tmp_path, monkeypatch, 2 * UNIT_S, lambda: time.sleep(0.6 * UNIT_S))


@pytest.mark.slow
async def test_a_hung_fsync_ends_the_stop(tmp_path, monkeypatch):
    released = threading.Event()
    try:
        assert await why_stop_fails(tmp_path, monkeypatch, 0.2, released.wait)
    finally:
        released.set()
