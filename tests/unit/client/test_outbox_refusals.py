"""An outbox stores the rows before one that is refused, and none after it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import (
    AlreadyDone,
    RecordTooLarge,
    UnknownTopic,
)
from quorumlog.client.base.arguments import HEADERS_MAX
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.proto.protocol import RECORD_BYTES_MAX, TRANSACTION_BYTES_MAX

TOPIC_BYTES_MAX = 2000


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("t", max_record_bytes=TOPIC_BYTES_MAX)
        yield opened


async def stored(log: AsyncEmbeddedLog) -> list[bytes | None]:
    return [record.value async for record in log.consumer("t", end="latest")]


@pytest.mark.parametrize(
    ("topic", "size", "headers", "kind"),
    [
        ("t", TOPIC_BYTES_MAX + 1, 0, RecordTooLarge),
        ("t", RECORD_BYTES_MAX + 1, 0, RecordTooLarge),
        ("t", TRANSACTION_BYTES_MAX + 1, 0, RecordTooLarge),
        ("t", 1, HEADERS_MAX + 1, RecordTooLarge),
        ("missing", 1, 0, UnknownTopic),
    ],
)
async def test_a_refused_row_is_named_and_only_the_earlier_rows_are_stored(log, topic, size, headers, kind):
    async def relay() -> None:
        async with log.outbox("relay") as outbox:
            for mark in range(1, 8):
                if mark == 4:
                    await outbox.submit(topic, bytes(size), headers=[("h", b"")] * headers, mark=mark)
                else:
                    await outbox.submit("t", b"%d" % mark, mark=mark)

    with pytest.raises(kind, match=r"\bmark 4\b") as refused:
        await relay()
    assert (refused.value.metadata["mark"], refused.value.outcome_unknown) == ("4", False)
    assert await stored(log) == [b"1", b"2", b"3"]
    async with log.outbox("relay") as outbox:
        assert outbox.mark == 3


@pytest.mark.parametrize("size", [RECORD_BYTES_MAX + 1, TRANSACTION_BYTES_MAX + 1])
async def test_a_transactions_large_record_is_too_large(log, size):
    with pytest.raises(RecordTooLarge) as refused:
        async with log.transaction() as transaction:
            transaction.send("t", bytes(size))
    assert (type(refused.value), refused.value.outcome_unknown) == (RecordTooLarge, False)
    assert await stored(log) == []


async def test_each_sender_of_a_refused_transaction_learns_the_outcome_of_its_own_row(log):
    outbox = await log.outbox("relay").__aenter__()
    values = b"1", bytes(TOPIC_BYTES_MAX + 1), b"3"
    sends = [outbox.send("t", value, mark=mark) for mark, value in enumerate(values, 1)]
    first, *others = await asyncio.gather(*sends, return_exceptions=True)
    assert first.offset == 0
    assert [(type(each), each.metadata["mark"]) for each in others] == [(RecordTooLarge, "2")] * 2


def test_no_row_passes_one_that_exceeds_a_transaction_until_that_is_replaced(tmp_path):
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        with log.outbox("relay") as outbox:
            outbox.submit("t", b"1", mark=1)
            for mark, value in (2, bytes(TRANSACTION_BYTES_MAX)), (3, b"3"):
                with pytest.raises(RecordTooLarge) as refused:
                    outbox.submit("t", value, mark=mark)
                assert (refused.value.metadata["mark"], outbox.mark) == ("2", 1)
            outbox.submit("t", b"smaller", mark=2)
            outbox.submit("t", b"3", mark=3)
        assert [record.value for record in log.consumer("t", end="latest")] == [b"1", b"smaller", b"3"]


async def test_already_done_names_only_a_mark_that_is_committed(log):
    outbox = await log.outbox("relay").__aenter__()
    await outbox.submit("t", b"2", mark=2)
    with pytest.raises(AlreadyDone) as late:
        await outbox.submit("t", b"1", mark=1)
    assert late.value.mark == outbox.mark == 2
    await outbox.submit("t", bytes(TOPIC_BYTES_MAX + 1), mark=3)
    with pytest.raises(RecordTooLarge):  # the first row with this mark is never stored
        await outbox.submit("t", b"3", mark=3)
