"""A disk that fails under an embedded log: it stops for good, says so to everybody, and ends no process."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import threading
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import LogFailed
from quorumlog.raft.base.errors import Stopping
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.disk.platform import PLATFORM
from quorumlog.storage.log import Log, LogIdentity
from tests.support.deleting import delete_in_use
from tests.support.embedded.logs import Open, values


class FailingSync:
    """fdatasync of this system, which fails once when told to: the next one would say that all is well."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._real = PLATFORM.fdatasync
        self.fails = False
        self.going_on = threading.Event()  # clear: syncs wait
        self.going_on.set()
        self.begun = threading.Event()
        self.failed = 0
        monkeypatch.setattr(PLATFORM, "fdatasync", self)

    def __call__(self, descriptor: int) -> None:
        self.begun.set()
        assert self.going_on.wait(60)
        if self.fails:
            self.fails = False
            self.failed += 1
            raise OSError(errno.EIO, "Input/output error")
        self._real(descriptor)


@pytest.fixture
def sync(monkeypatch: pytest.MonkeyPatch) -> FailingSync:
    return FailingSync(monkeypatch)


@pytest.mark.slow
async def test_a_failed_sync_ends_everything_until_it_is_opened_again(
    open_log: Open, path: Path, sync: FailingSync, caplog: pytest.LogCaptureFixture
) -> None:
    async with open_log(path) as log:
        await log.ensure_topic("orders")
        producer = log.producer()
        assert (await producer.send("orders", b"before")).offset == 0
        following = log.consumer("orders", start="latest")
        assert await following.getmany() == []
        waiting = asyncio.ensure_future(following.getone())

        sync.fails = True
        caplog.set_level(logging.CRITICAL)
        with pytest.raises(LogFailed, match="Input/output error") as failed:
            await producer.send("orders", b"lost or not")
        assert (failed.value.outcome_unknown, failed.value.retriable) == (True, False)
        assert "fatal error, exiting" in caplog.text

        with pytest.raises(LogFailed):
            await waiting
        with pytest.raises(LogFailed):
            await producer.send("orders", b"after")
        with pytest.raises(LogFailed):
            await log.producer().send("orders", b"after")
        with pytest.raises(LogFailed):
            await log.list_topics()
        with pytest.raises(LogFailed):
            await values(log)
    assert sync.failed == 1
    async with open_log(path) as log:
        there = await values(log)
        assert there in ([b"before"], [b"before", b"lost or not"])
        async with log.producer() as producer:
            assert (await producer.send("orders", b"again")).offset == len(there)


async def test_many_on_their_way_are_told_too(open_log: Open, path: Path, sync: FailingSync) -> None:
    async with open_log(path) as log:
        await log.ensure_topic("orders")
        producer = log.producer()
        await producer.send("orders", b"first")
        sync.fails = True
        sending = (producer.send("orders", b"%d" % number) for number in range(20))
        outcomes = await asyncio.gather(*sending, return_exceptions=True)
        assert {type(each) for each in outcomes} == {LogFailed}


@pytest.mark.slow
async def test_nothing_is_done_any_more_by_an_engine_that_has_failed(path: Path, sync: FailingSync) -> None:
    async with quorumlog.open_async(path) as log:
        await log.ensure_topic("orders")
        consensus = log._node._parts.raft_group.consensus  # type: ignore[union-attr]
        log_identity = consensus.config.cluster_id
        sync.fails = True
        with pytest.raises(LogFailed):
            await log.producer().send("orders", b"lost or not")
        durable, done = consensus.log.durable_index, list[str]()
        consensus._fail_stop.run(lambda: done.append("a tick, a message, the end of another sync"))
        consensus._tick()
        assert (consensus.log.durable_index, done) == (durable, [])
        with pytest.raises(Stopping, match="has failed"):
            await consensus.read_index(1.0)
    assert not Log.open(path / "group-0", LogIdentity(log_identity, 0), OsFiles()).recovery.is_clean


@pytest.mark.slow
async def test_closing_ends_though_the_disk_fails_amid_it(path: Path, sync: FailingSync) -> None:
    log = quorumlog.open_async(path)
    await log.connect()
    sync.going_on.clear()
    sync.begun.clear()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.05):
            await log.create_topic("orders")
    await asyncio.to_thread(sync.begun.wait)
    closing = asyncio.ensure_future(log.close())
    while log._stopping is None:  # noqa: ASYNC110 - the condition has no event of its own
        await asyncio.sleep(0)
    await asyncio.sleep(0)  # it has begun, and waits for the sync
    sync.fails = True
    sync.going_on.set()
    with pytest.raises(LogFailed, match="while closing"):
        await closing
    async with quorumlog.open_async(path):
        pass


async def test_closing_that_was_given_up_goes_on(path: Path, sync: FailingSync) -> None:
    log = quorumlog.open_async(path)
    await log.connect()
    sync.going_on.clear()
    sync.begun.clear()
    creating = asyncio.ensure_future(log.create_topic("orders"))
    await asyncio.to_thread(sync.begun.wait)
    creating.cancel()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.05):
            await log.close()
    sync.going_on.set()
    await log.close()
    async with quorumlog.open_async(path):  # it was let go of
        pass


async def test_a_failed_last_sync_raises_if_acknowledgements_depend_on_it(
    open_log: Open, path: Path, sync: FailingSync
) -> None:
    async def session() -> None:
        async with open_log(path) as log:
            await log.set_setting("log.sync", "os")
            await log.ensure_topic("orders")
            async with log.producer() as producer:
                assert (await producer.send("orders", b"value")).sync_policy == "os"
            sync.fails = True

    with pytest.raises(LogFailed, match="while closing"):
        await session()


@pytest.mark.slow
@pytest.mark.parametrize("is_moved", [False, True])
async def test_a_log_whose_directory_is_deleted_says_so(open_log: Open, path: Path, is_moved: bool) -> None:
    log = open_log(path)
    await log.__aenter__()
    await log.ensure_topic("orders")
    producer = log.producer()
    await producer.send("orders", b"kept")
    if is_moved:
        os.rename(path, path.with_name("moved"))
    else:
        delete_in_use(path)
    with pytest.raises(LogFailed, match=r"deleted"):
        await producer.send("orders", b"kept nowhere")
    with pytest.raises(LogFailed, match=r"deleted"):
        await log.list_topics()
    await log.__aexit__(None, None, None)
    if is_moved:
        os.rename(path.with_name("moved"), path)
        async with open_log(path) as log:
            assert await values(log) in ([b"kept"], [b"kept", b"kept nowhere"])


async def test_a_program_may_change_its_directory(
    open_log: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "elsewhere").mkdir()
    async with open_log("orders.log", settings={"log.segment_entries": 4}) as log:
        await log.ensure_topic("orders")
        monkeypatch.chdir(tmp_path / "elsewhere")
        async with log.producer() as producer:
            for number in range(20):
                await producer.send("orders", b"%d" % number)
        assert len(await values(log)) == 20
    assert (tmp_path / "orders.log" / "group-0").exists()
