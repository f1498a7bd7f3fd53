"""Calls that are cut off anywhere: by cancellation in each turn of the loop, by wait_for(), by a signal."""

from __future__ import annotations

import asyncio
import random
import signal
import sys
import threading
import types
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

from quorumlog.client import AsyncClient, BatchDelivery, Client, ClientClosed, ProducerRecord
from quorumlog.client.base.loop_thread import LoopThread
from tests.explore.promises.ledger import Ledger, stored
from tests.explore.promises.rounds import DEADLINE_S, PromiseBroken, ended, reported, rounds
from tests.support.client.clusters import RealCluster, addresses
from tests.support.fake_node import FakeCluster
from tests.support.flavours import Connect
from tests.support.waiting import UNIT_S

TURNS = 60  # of the loop, within which a call of these is over if nothing holds it up


async def cut_off(work: Any, dice: random.Random) -> Any:
    """Return the result of a call, or the cancellation that reached it after some turns of the loop."""
    task = asyncio.ensure_future(work)
    if dice.random() < 0.3:
        waiting: asyncio.Task[Any] = asyncio.ensure_future(asyncio.wait_for(task, dice.random() * 0.005))
    else:
        waiting = task
        for _ in range(dice.randrange(TURNS)):
            await asyncio.sleep(0)
        waiting.cancel()
    done, _ = await asyncio.wait((waiting,), timeout=20)
    if not done:
        raise PromiseBroken(f"{work} ignores its cancellation")
    return asyncio.CancelledError() if waiting.cancelled() else waiting.exception() or waiting.result()


@pytest.mark.slow
@pytest.mark.fake_nodes
async def test_senders_that_are_cut_off(cluster: FakeCluster) -> None:
    """What a cancelled call has not said to be accepted was not, unless it had to wait in the middle."""
    for seed, dice in rounds(5):
        with reported(seed):
            cluster.create("one")
            async with AsyncClient(addresses(cluster)) as client:
                await check_senders(client, cluster, dice)


async def check_senders(client: AsyncClient, cluster: FakeCluster, dice: random.Random) -> None:
    ledger = Ledger()
    small = dice.choice((500, 32 << 20))  # a buffer that is full, or never
    async with client.producer(buffer_memory=small, max_batch_size=200) as producer:
        for number in range(30):
            values = [b"%d-%d" % (number, at) for at in range(dice.choice((1, 5, 40)))]
            records = [ProducerRecord(value) for value in values]
            kind = dice.randrange(4)
            taken: list[Any] = []
            if kind == 0:
                outcome = await cut_off(producer.submit("one", values[0]), dice)
                if not isinstance(outcome, BaseException):
                    ledger.accepted(outcome, values[0])
            elif kind == 1:
                outcome = await cut_off(producer.send("one", values[0]), dice)
                ledger.perhaps(values[0])
            elif kind == 2:
                await cut_off(producer.submit_many("one", values, accepted=taken), dice)
            else:
                await cut_off(producer.submit_records("one", records, accepted=taken), dice)
            for delivery in taken:
                ledger.accepted(delivery, *values[: delivery.count])
                del values[: delivery.count]
            if dice.random() < 0.2:
                await cut_off(producer.flush(), dice)
        await ended("flushing", producer.flush())
        await ledger.settle(cluster)


READERS: dict[str, Callable[[Any, random.Random], Any]] = {
    "getone": lambda consumer, _: consumer.getone(),
    "getmany": lambda consumer, dice: consumer.getmany(20, dice.randrange(1, 30)),
    "next": lambda consumer, _: anext(consumer),
    "getbatch": lambda consumer, _: consumer.getbatch(20),
}


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.slow
async def test_readers_that_are_cut_off(cluster: RealCluster, reader: str) -> None:
    """Fetched records that were not returned are still there: none is skipped, none returned twice."""
    async with AsyncClient(addresses(cluster)) as client, client.producer(max_batch_size=300) as producer:
        expected = [b"%d" % number for number in range(200)]
        await producer.send_many("one", expected)
        for seed, dice in rounds(5):
            with reported(seed):
                await check_reader(client, reader, dice, expected)


async def check_reader(client: AsyncClient, reader: str, dice: random.Random, expected: list[bytes]) -> None:
    given: list[bytes] = []
    async with client.consumer("one") as consumer:
        while len(given) < len(expected):
            work = READERS[reader](consumer, dice)
            outcome = await (cut_off(work, dice) if dice.random() < 0.7 else ended(reader, work))
            given += values_of(outcome)
            position = await consumer.position("one", 0)
            if position != len(given) or given != expected[: len(given)]:
                raise PromiseBroken(f"{len(given)} records were given, the position is {position}")


@pytest.mark.slow
async def test_readers_side_by_side(both: tuple[Connect, RealCluster]) -> None:
    """Several tasks, or threads, read one consumer by whatever call: each record is given to one of them."""
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.producer(max_batch_size=300) as producer:
        for seed, dice in rounds(3):
            with reported(seed):
                name = f"side-by-side-{seed}"
                await client.create_topic(name)
                async with client.consumer(name) as consumer:
                    given: list[bytes] = []
                    kinds = dice.choice((("getmany", "getone"), ("getbatch",)))
                    works = [read_beside(consumer, given, kinds, dice) for _ in range(4)]
                    readers = [asyncio.create_task(work) for work in works]
                    sent = [b"%d" % number for number in range(400)]
                    for first in range(0, 400, 40):
                        await producer.send_many(name, sent[first : first + 40])
                    async with asyncio.timeout(DEADLINE_S * UNIT_S):
                        while len(given) < 400:  # noqa: ASYNC110 - no event says it
                            await asyncio.sleep(0.01)
                await asyncio.gather(*readers)
                if sorted(given, key=int) != sent:
                    raise PromiseBroken(f"{len(given)} records were given, {len(set(given))} of 400")


async def read_beside(consumer: Any, given: list[bytes], kinds: tuple[str, ...], dice: random.Random) -> None:
    with suppress(ClientClosed):
        while True:
            for value in values_of(await READERS[dice.choice(kinds)](consumer, dice)):
                given.append(value)
                await asyncio.sleep(0)  # as work would: the others go on


async def test_a_batch_begins_where_records_were_read(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        sent = [b"%d" % number for number in range(9)]
        await producer.send_many("one", sent)
        await producer.send_many("one", sent)
        for reverse in (False, True):
            expected = sent[::-1] if reverse else sent
            async with client.consumer("one", reverse=reverse) as consumer:
                for _ in range(2):
                    assert [(await consumer.getone()).value for _ in range(3)] == expected[:3]
                    assert values_of(await consumer.getbatch()) == expected[3:]


def values_of(outcome: Any) -> list[bytes]:
    """Return the values of whatever a reading call gives."""
    if outcome is None or isinstance(outcome, BaseException):
        return []
    if isinstance(outcome, list):
        return [record.value for record in outcome]
    return list(outcome.values) if hasattr(outcome, "values") else [outcome.value]


class Interrupted(Exception):
    """What the handler of a signal raises."""


class Alarms:
    """A signal that interrupts the main thread while it waits for the loop of the synchronous flavour.

    Anywhere else Python itself may lose what a call returns: between the return and the name it is bound to.
    """

    def __init__(self) -> None:
        self._is_armed = False
        self._before = signal.signal(signal.SIGUSR1, self._interrupt)
        self._report, sys.unraisablehook = sys.unraisablehook, self._discarded

    def close(self) -> None:
        """Let the signal be what it was."""
        self._is_armed = False
        signal.signal(signal.SIGUSR1, self._before)
        sys.unraisablehook = self._report

    def during(self, dice: random.Random, call: Callable[[], Any]) -> Any:
        """Return what a call returns; it is interrupted, or not. Raises Interrupted."""
        main = threading.main_thread().ident
        assert main is not None
        timer = threading.Timer(dice.random() * 0.003, signal.pthread_kill, (main, signal.SIGUSR1))
        self._is_armed = dice.random() < 0.8
        timer.start()
        try:
            return call()
        finally:
            self._is_armed = False
            timer.cancel()

    def _interrupt(self, _: int, frame: types.FrameType | None) -> None:
        while frame is not None and not frame.f_code.co_filename.endswith("base/loop_thread.py"):
            frame = frame.f_back
        if self._is_armed and frame is not None:
            self._is_armed = False
            raise Interrupted

    def _discarded(self, unraisable: Any) -> None:
        """Python discards an exception inside a finalizer. The call is then not interrupted."""
        if unraisable.exc_type is not Interrupted:
            self._report(unraisable)


@pytest.fixture
def alarms() -> Iterator[Alarms]:
    """A signal for the time of a test."""
    made = Alarms()
    yield made
    made.close()


@pytest.mark.slow
@pytest.mark.parametrize("reader", ["next", "getmany", "getone"])
def test_readers_that_a_signal_interrupts(distant: RealCluster, reader: str, alarms: Alarms) -> None:
    expected = [b"%d" % number for number in range(300)]
    with Client(addresses(distant)) as client:
        with client.producer(max_batch_size=300) as producer:
            producer.send_many("one", expected)
        for seed, dice in rounds(3):
            with reported(seed):
                check_interrupted_reader(client, reader, dice, expected, alarms)


def check_interrupted_reader(
    client: Client, reader: str, dice: random.Random, expected: list[bytes], alarms: Alarms
) -> None:
    given: list[bytes] = []
    with client.consumer("one") as consumer:
        calls: dict[str, Callable[[], Any]] = {
            "next": lambda: next(consumer),
            "getmany": lambda: consumer.getmany(100, 7),
            "getone": consumer.getone,
        }
        while len(given) < len(expected):
            with suppress(Interrupted):
                given += values_of(alarms.during(dice, calls[reader]))
            position = consumer.position("one", 0)
            if position != len(given) or given != expected[: len(given)]:
                raise PromiseBroken(f"{len(given)} records were given, the position is {position}")


@pytest.mark.slow
@pytest.mark.fake_nodes
def test_senders_that_a_signal_interrupts(distant: FakeCluster, alarms: Alarms) -> None:
    """Each record is in the log at most once, and at the offset of its delivery, if that is known."""
    for seed, dice in rounds(3):
        with reported(seed):
            LoopThread.shared().run(recreate(distant))
            check_interrupted_sender(distant, dice, alarms)


async def recreate(cluster: FakeCluster) -> None:
    cluster.create("one")


def check_interrupted_sender(cluster: FakeCluster, dice: random.Random, alarms: Alarms) -> None:
    acknowledged: dict[bytes, int] = {}
    accepted: list[BatchDelivery] = []
    with Client(addresses(cluster)) as client, client.producer(buffer_memory=2000) as producer:
        for number in range(100):
            values = [b"%d" % (number * 10 + at) for at in range(10)]
            with suppress(Interrupted):
                if dice.random() < 0.5:
                    many = partial(producer.submit_many, "one", values, accepted=accepted)
                    alarms.during(dice, many)
                else:
                    sent = alarms.during(dice, partial(producer.send, "one", values[0]))
                    acknowledged[values[0]] = sent.offset
        producer.flush()
        log = stored(cluster)
        for each in accepted:
            metadata = each.result()
            assert metadata.offset + metadata.count <= len(log)
        assert len(log) == len(set(log)), "twice"
        assert all(log[offset] == value for value, offset in acknowledged.items())
        assert log == sorted(log, key=int), "out of order"


@pytest.mark.slow
@pytest.mark.parametrize("end", ["closed", "second", "fork"])
async def test_what_cannot_work_any_more_says_so(cluster: RealCluster, end: str) -> None:
    """Programs of their own: a loop that is closed, a second one, a forked child. They end, and say ok."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", PROGRAMS[end], addresses(cluster)[0]), stdout=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(30):
            out, _ = await process.communicate()
    except TimeoutError:
        process.kill()
        await process.wait()
        raise PromiseBroken("it hangs") from None
    assert out == b"ok\n"
    assert process.returncode == (120 if end == "closed" else 0)  # the closed loop has abandoned a record


PROGRAMS = {
    "closed": """
import asyncio, sys
from quorumlog.client import AsyncClient
async def make():
    client = AsyncClient(sys.argv[1], request_timeout_ms=2000)
    await client.connect()
    producer = client.producer(delivery_timeout_ms=2000)
    return await producer.submit("one", b"v"), producer, client
loop = asyncio.new_event_loop()
delivery, producer, client = loop.run_until_complete(make())
loop.close()
async def use(work):
    try:
        await asyncio.wait_for(work, 6)
    except TimeoutError:
        sys.exit("hangs")
    except Exception:
        pass
async def waited(): await delivery
for work in (waited, lambda: producer.send("one", b"v"), producer.flush, client.list_topics, client.close):
    asyncio.run(use(work()))
print("ok")
""",
    "second": """
import asyncio, sys
from quorumlog.client import AsyncClient
async def make():
    client = AsyncClient(sys.argv[1], request_timeout_ms=2000)
    await client.connect()
    producer = client.producer(delivery_timeout_ms=2000)
    return await producer.submit("one", b"v"), producer, client
loop = asyncio.new_event_loop()
delivery, producer, client = loop.run_until_complete(make())
async def use(work):
    try:
        await asyncio.wait_for(work, 6)
    except TimeoutError:
        sys.exit("hangs")
    except Exception:
        pass
async def waited(): await delivery
for work in (lambda: producer.send("one", b"v"), waited, producer.flush, client.list_topics):
    asyncio.run(use(work()))
print("ok")
""",
    "fork": """
import os, signal, sys
from quorumlog.client import Client, QuorumlogError
client = Client(sys.argv[1], request_timeout_ms=2000)
client.connect()
producer = client.producer(delivery_timeout_ms=2000)
producer.send("one", b"v")
child = os.fork()
if child == 0:
    signal.alarm(8)
    for work in (lambda: producer.send("one", b"v"), producer.flush, client.list_topics):
        try:
            work()
        except QuorumlogError:
            pass
    os._exit(0)
_, status = os.waitpid(child, 0)
producer.send("one", b"v")
client.close()
print("ok" if status == 0 else status)
""",
}
