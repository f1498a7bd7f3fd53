"""Clients in places that they do not support: on a second event loop, after the end, under gevent."""

from __future__ import annotations

import _thread
import asyncio
import gc
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import pytest

import quorumlog
from quorumlog.client import AsyncClient, Client
from quorumlog.client.base import errors
from quorumlog.node.observe.host import open_descriptors
from quorumlog.storage.disk import descriptor_reserve
from tests.support.client.clusters import RealCluster, addresses
from tests.support.waiting import UNIT_S, eventually

Use: TypeAlias = Callable[[], Awaitable[Any]]


async def on_a_second_loop(use: Use) -> Any:
    """Run this on a loop of another thread; return what it raises."""

    async def within_its_time() -> None:
        async with asyncio.timeout(20 * UNIT_S):
            await use()

    def run() -> None:
        asyncio.run(within_its_time())

    try:
        await asyncio.to_thread(run)
    except BaseException as error:  # noqa: BLE001 - the test looks at it
        return error
    return None


async def test_a_client_says_that_it_is_in_use_on_another_loop(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"value")
        consumer = client.consumer("one")
        await consumer.start()
        uses: list[Use] = [
            client.list_topics,
            client.connect,
            client.close,
            producer.flush,
            lambda: producer.send("one", b"value"),
            consumer.getone,
        ]
        for use in uses:
            assert isinstance(await on_a_second_loop(use), errors.WrongEventLoop)
        assert await client.list_topics()
        await consumer.close()


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # asyncio cannot close a socket without its loop
async def test_a_client_whose_loop_has_ended_can_be_closed_on_another(distant: RealCluster) -> None:
    made: list[AsyncClient] = []

    async def use() -> None:
        made.append(AsyncClient(addresses(distant)))
        await made[0].list_topics()

    assert await on_a_second_loop(use) is None
    await made[0].close()
    with pytest.raises(errors.QuorumlogError):
        await made.pop().list_topics()
    for _ in range(2):  # the first releases what the client's finalizer holds
        gc.collect()


@pytest.mark.long
def test_under_gevent_only_a_client_with_the_fast_wire_works(distant: RealCluster, tmp_path) -> None:
    program = """
from gevent import monkey; monkey.patch_all()
import asyncio, sys, threading, pytest, quorumlog
servers, path = sys.argv[1:]
with quorumlog.Client(servers.replace("127.0.0.1", "localhost")) as client:
    client.list_topics()
assert not [each for each in threading.enumerate() if each.name.startswith("asyncio")], "they hang the exit"
for refused in (
    quorumlog.Client(servers, fast_wire=False).list_topics,
    lambda: asyncio.run(quorumlog.AsyncClient(servers).connect()),
    lambda: quorumlog.open(path),
):
    pytest.raises(quorumlog.WrongEventLoop, refused)
"""
    command = [sys.executable, "-c", program, addresses(distant)[0], tmp_path / "log"]
    subprocess.run(command, check=True, timeout=30 * UNIT_S)


@pytest.mark.long
@pytest.mark.parametrize(
    "before", ["", "quorumlog.Client(servers).list_topics()"], ids=["first", "after a call"]
)
def test_eventlet_is_refused(distant: RealCluster, tmp_path, before: str) -> None:
    program = f"""
import sys, quorumlog
servers, path = sys.argv[1:]
{before}
import eventlet; eventlet.monkey_patch()
import asyncio, pytest
for refused in (
    lambda: quorumlog.Client(servers).list_topics(),
    lambda: asyncio.run(quorumlog.AsyncClient(servers).connect()),
    lambda: quorumlog.open(path),
):
    pytest.raises(quorumlog.WrongEventLoop, refused)
"""
    command = [sys.executable, "-c", program, addresses(distant)[0], tmp_path / "log"]
    subprocess.run(command, check=True, timeout=30 * UNIT_S)


def test_real_threads_that_a_debugger_has_wrapped_are_accepted(distant: RealCluster, monkeypatch) -> None:
    start = _thread.start_new_thread
    monkeypatch.setattr(_thread, "start_new_thread", partial(start))
    with Client(addresses(distant)) as client:
        assert client.list_topics()


def test_after_the_interpreter_began_to_end_it_says_so(distant: RealCluster) -> None:
    program = """
import os, sys
from quorumlog.client import Client, QuorumlogError
client = Client(sys.argv[1])
client.connect()
class Late:
    def __del__(self, call=client.list_topics, kind=QuorumlogError, say=os.write):
        try:
            call()
        except kind as error:
            say(2, error.code.encode())
late = Late()
"""
    command = [sys.executable, "-c", program, ",".join(addresses(distant))]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=40 * UNIT_S, check=False)
    assert (ended.returncode, ended.stderr.endswith("CLIENT_CLOSED")) == (0, True), ended.stderr


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_closed", [True, False])
def test_programs_that_run_one_loop_after_the_other_print_nothing(
    distant: RealCluster, is_closed: bool
) -> None:
    program = """
import asyncio, sys
from quorumlog.client import AsyncClient
async def use():
    client = AsyncClient(sys.argv[1])
    await client.connect()
    await client.producer().send("one", b"value")
    await client.consumer("one").getone()
    if len(sys.argv) > 2:
        await client.close()
for _ in range(20 if len(sys.argv) > 2 else 1):
    asyncio.run(use())
"""
    command = [sys.executable, "-c", program, ",".join(addresses(distant)), *["close"] * is_closed]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60 * UNIT_S, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")


def open_files() -> int:
    gc.collect()
    return len(open_descriptors())


@pytest.mark.slow
def test_a_closed_embedded_log_leaves_no_descriptors(tmp_path: Path) -> None:
    def use(number: int) -> None:
        with quorumlog.open(tmp_path / str(number)) as log:
            log.ensure_topic("t")
            with log.producer() as producer:
                producer.send("t", b"value")

    use(0)
    before = open_files()
    for number in range(1, 6):
        use(number)
    eventually(lambda: open_files() <= before, "the thread that closed the logs has let their files go")


@pytest.mark.slow
def test_a_dropped_client_leaves_no_descriptors(distant: RealCluster) -> None:
    def use() -> None:
        Client(addresses(distant)).list_topics()

    use()
    threads, before = threading.active_count(), open_files()
    for _ in range(5):
        use()
    deadline = threading.Event()
    for _ in range(200):  # connections end a moment after their channel
        if open_files() <= before:
            break
        deadline.wait(0.05 * UNIT_S)
    assert open_files() <= before
    assert threading.active_count() <= threads


def test_closing_an_embedded_log_frees_its_spare_descriptors(tmp_path: Path) -> None:
    before = open_files()
    with quorumlog.open(tmp_path / "log") as log:
        log.ensure_topic("t")
    assert len(open_descriptors()) < before + descriptor_reserve.SPARES
