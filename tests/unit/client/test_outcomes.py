"""Every way of writing, crossed with every source of errors.

A stored write ends in success or with `outcome_unknown`. One that was never sent, or only refused, does not.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest
from grpc import StatusCode

import quorumlog
from quorumlog.client import AsyncClient, QuorumlogError
from quorumlog.client.base import errors
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.outcomes import is_refusal
from quorumlog.client.base.retries import Retry
from quorumlog.client.producer import producer as producer_module
from quorumlog.proto.reason import Reason
from quorumlog.storage.disk.platform import PLATFORM
from tests.support.client.relay import Relay, Step
from tests.support.embedded.logs import open_log, path, values
from tests.support.fake_node import Refused
from tests.support.flavours import Awaitable, synchronous
from tests.support.local_node import TIMEOUT_S
from tests.support.waiting import UNIT_S

__all__ = ["open_log", "path"]

_numbers = itertools.count()
NEW = "-new"  # in the value or the topic name of the write under test, and in nothing before it
VALUE = f"x{NEW}".encode()


# Each way prepares a write to a topic that has one record, and returns a function that makes it.


async def send(client, topic, **options):
    producer = client.producer(**options)
    await producer.send(topic, b"first")
    return partial(producer.send, topic, VALUE)


async def plain_send(client, topic):
    return await send(client, topic, enable_idempotence=False)


async def append(client, topic):
    await client.append(topic, b"first")
    return partial(client.append, topic, VALUE)


async def transact(client, topic):
    async def write(value):
        if isinstance(client, Awaitable):
            return await asyncio.to_thread(write_blocking, value)
        async with client.transaction() as transaction:
            transaction.send(topic, value)
        return None

    def write_blocking(value):
        with client._inner.transaction() as transaction:
            transaction.send(topic, value)

    await write(b"first")
    return partial(write, VALUE)


async def outbox(client, topic):
    opened = Awaitable(client._inner.outbox(topic)) if isinstance(client, Awaitable) else client.outbox(topic)
    await opened.__aenter__()
    await opened.send(topic, b"first", mark=1)
    return partial(opened.send, topic, VALUE, mark=2)


async def create_topic(client, topic):
    return partial(client.create_topic, topic + NEW)


async def commit_offsets(client, topic):
    await client.append(topic, b"first")
    consumer = client.consumer(topic, group=topic, commit="manual", start="earliest")
    await consumer.getone()
    return consumer.commit


async def acknowledge(client, topic):
    await client.append(topic, b"first")
    if isinstance(client, Awaitable):
        return Awaitable(await asyncio.to_thread(client._inner.queue(topic, group=topic).next_job)).ack
    return (await client.queue(topic, group=topic).next_job()).ack


RECORD_WAYS = [send, plain_send, append, transact, outbox]
WAYS = [*RECORD_WAYS, create_topic, commit_offsets, acknowledge]

REFUSAL = Step(False, Refused("BAD_REQUEST", StatusCode.INVALID_ARGUMENT))
BUSY = Step(False, Refused("BUSY", StatusCode.RESOURCE_EXHAUSTED))
RETRIED = {
    "lost connection": Refused("", StatusCode.UNAVAILABLE),
    "OUTCOME_UNKNOWN": Refused("OUTCOME_UNKNOWN", StatusCode.DEADLINE_EXCEEDED),
    "bare RESOURCE_EXHAUSTED": Refused("", StatusCode.RESOURCE_EXHAUSTED),
    "bare CANCELLED": Refused("", StatusCode.CANCELLED),
}
AMBIGUOUS = {
    **RETRIED,
    "timeout": None,
    "INTERNAL": Refused("INTERNAL", StatusCode.INTERNAL),
    "a newer reason": Refused("NEWER", StatusCode.FAILED_PRECONDITION),
    "bare INVALID_ARGUMENT": Refused("", StatusCode.INVALID_ARGUMENT),
    "bare PERMISSION_DENIED": Refused("", StatusCode.PERMISSION_DENIED),
    "bare UNAUTHENTICATED": Refused("", StatusCode.UNAUTHENTICATED),
}


# A group's stream has no timeout per request, and close() waits for its writes. A permanent error ends the
# membership, after which a commit only waits for its deadline.
NOT_IN_GROUPS = ("timeout", "during", "bare INVALID_ARGUMENT")
SAMPLED = AMBIGUOUS.keys() - {"lost connection"}


def crossed(sources):
    """Return the cases that exist. The fast wire has no bare statuses."""
    return [
        pytest.param(
            *(way, wire, source),
            id=f"{way.__name__}-{wire}-{source}",
            marks=[pytest.mark.sample(4, reason="they share one path")] if source in SAMPLED else [],
        )
        for way, wire, source in itertools.product(WAYS, ("grpc", "wire"), sources)
        if not (wire == "wire" and source.startswith("bare"))
        and not (way in (commit_offsets, acknowledge) and source in NOT_IN_GROUPS)
    ]


@pytest.fixture(autouse=True)
def _abort_at_once(monkeypatch):
    monkeypatch.setattr(producer_module, "ABORT_FLUSH_S", 0.0)


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    """An embedded log on the loop of the blocking clients. All cases run there, as grpc.aio prefers."""
    thread, running = LoopThread.shared(), AsyncExitStack()
    yield thread.run(running.enter_async_context(quorumlog.open_async(tmp_path_factory.mktemp("log"))))
    thread.run(running.aclose())


@pytest.fixture(params=[AsyncClient, synchronous], ids=["async", "sync"])
def play(request, log):
    """Return a function that writes through a relay, and returns the error and whether it is stored."""

    async def played(way, wire, script, closes="", **options):
        topic = f"t{next(_numbers)}"
        await log.create_topic(topic)
        async with Relay(log, has_wire=wire == "wire") as relay:
            client = await request.param(relay.address, **options).__aenter__()
            try:
                write = await way(client, topic)
                relay.is_stored = False
                if closes == "before":
                    await abort(client)
                relay.script.extend(script)
                writing = asyncio.ensure_future(error_of(write))
                if closes == "during":
                    assert await asyncio.to_thread(relay.is_withholding.wait, TIMEOUT_S)
                    await abort(client)
                return await writing, relay.is_stored
            finally:
                await abort(client)

    return lambda *arguments, **options: LoopThread.shared().run(played(*arguments, **options))


async def abort(client):
    """Close a client as an exception in its `with` block does, without waiting for its writes."""
    with suppress(QuorumlogError):
        await client.__aexit__(RuntimeError, RuntimeError(), None)


async def error_of(write):
    try:
        await write()
    except QuorumlogError as error:
        return error
    return None


@pytest.mark.slow
@pytest.mark.parametrize("is_applied", [True, False], ids=["applied", "dropped"])
@pytest.mark.parametrize(("way", "wire", "source"), crossed(AMBIGUOUS))
def test_no_refusal_hides_an_ambiguous_attempt(play, way, wire, source, is_applied):
    options = {"attempt_timeout_ms": int(200 * UNIT_S)} if source == "timeout" else {}
    error, is_stored = play(way, wire, [Step(is_applied, AMBIGUOUS[source]), REFUSAL], **options)
    assert is_stored == is_applied
    if way in (transact, outbox):  # they ask the cluster what became of the attempt
        assert error is None if is_stored else not error.outcome_unknown
    else:
        assert error.outcome_unknown


@pytest.mark.parametrize(("way", "wire", "source"), crossed(RETRIED))
def test_an_ambiguous_attempt_is_retried_if_that_is_safe(play, way, wire, source):
    error, is_stored = play(way, wire, [Step(False, RETRIED[source])])
    if way is plain_send:
        assert (error.outcome_unknown, is_stored) == (True, False)
    else:
        assert (error, is_stored) == (None, True)


@pytest.mark.parametrize(("way", "wire", "source"), crossed(["refusals"]))
def test_a_write_that_was_only_refused_is_certain(play, way, wire, source):
    error, is_stored = play(way, wire, [BUSY, REFUSAL])
    assert (type(error), error.outcome_unknown, is_stored) == (errors.InvalidRequest, False, False)


@pytest.mark.slow
@pytest.mark.parametrize(("way", "wire", "when"), crossed(["before", "during"]))
def test_closing_the_client_leaves_only_a_sent_write_unknown(play, way, wire, when):
    error, is_stored = play(way, wire, [Step(True, None)], closes=when)
    assert error.outcome_unknown == is_stored == (when == "during")


@pytest.mark.slow
@pytest.mark.parametrize("when", ["before", "during"])
@pytest.mark.parametrize("way", [*RECORD_WAYS, create_topic])
async def test_closing_an_embedded_log_leaves_only_a_sent_write_unknown(
    open_log, path, monkeypatch, way, when
):
    is_syncing, may_sync = threading.Event(), threading.Event()

    def hold(descriptor):
        """Let earlier fsyncs pass, such as the one that updates the watermark of an idle log."""
        with next(path.glob("group-0/log/*.log")).open("rb") as segment:
            if NEW.encode() in segment.read(1 << 16):
                is_syncing.set()
                assert may_sync.wait(TIMEOUT_S)

    log = await open_log(path).__aenter__()
    await log.create_topic("t")
    write = await way(log, "t")
    if when == "before":
        await abort(log)
        error = await error_of(write)
    else:
        monkeypatch.setattr(PLATFORM, "fdatasync", hold)
        writing = asyncio.ensure_future(error_of(write))
        assert await asyncio.to_thread(is_syncing.wait, TIMEOUT_S)
        closing = asyncio.ensure_future(abort(log))
        error = await writing
        may_sync.set()
        await closing
    async with open_log(path) as log:
        is_stored = VALUE in await values(log, "t") or len(await log.list_topics()) > 1
    assert error.outcome_unknown == is_stored == (when == "during")


def test_an_error_of_a_new_class_is_ambiguous():
    class Newer(errors.InvalidRequest):
        pass

    retry, error = Retry(10.0, lambda: 0.5), Newer("")
    assert retry.after(error, 0.0) is None
    verdict = retry.verdict(error, write=True)
    assert (type(verdict), verdict.outcome_unknown, error.outcome_unknown) == (Newer, True, False)


def test_three_reasons_are_no_refusals():
    assert {each for each in Reason if not is_refusal(each)} == {"OUTCOME_UNKNOWN", "INTERNAL", "LOG_FAILED"}
