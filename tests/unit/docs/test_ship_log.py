"""examples/ship_log.py sends each line once, whatever happens to its file and to its topics."""

import asyncio

import pytest

import quorumlog
from quorumlog.client import GuardFailed
from tests.support.docs.recipes import example
from tests.support.embedded.cleaning import SETTINGS, fill
from tests.support.waiting import UNIT_S, until

ship_log = example("ship_log")


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        yield log


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "app.log"
    path.write_bytes(b"one\ntwo\n")
    return path


def add(file, content):
    with file.open("ab") as opened:
        opened.write(content)


async def ship(log, file):
    return await ship_log.ship(log, file, "logs", follow=False)


async def values(log):
    async with log.consumer("logs", end="latest") as consumer:
        return [record.value async for record in consumer]


@pytest.mark.slow
async def test_no_line_is_sent_again_after_a_redaction_a_trim_or_a_restart(file, tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        assert await ship(log, file) == 2
        await log.redact("logs", 0, 1)
        assert await ship(log, file) == 0
        assert await values(log) == [b"one"]
        await log.trim_topic("logs", "latest")
        assert await ship(log, file) == 0
    add(file, b"three\n")
    async with quorumlog.open_async(tmp_path / "log") as log:
        assert await ship(log, file) == 1
        assert await values(log) == [b"three"]


@pytest.mark.long
async def test_the_position_survives_the_compaction_of_its_topic(file, tmp_path):
    async with quorumlog.open_async(tmp_path / "log", settings=SETTINGS) as log:
        await log.create_topic("logs.place", cleanup="compact", max_compaction_lag="1s")
        await ship(log, file)
        add(file, b"three\n")
        await ship(log, file)
        await fill(log)  # only sealed segments are compacted

        async def is_compacted():
            return len((await log.read_many("logs.place", 0, 10)).records) == 1

        await until(is_compacted)
        assert await ship(log, file) == 0


@pytest.mark.parametrize("content", [b"a\n", b"six\nten\n", b"a longer line\nand more\n"])
async def test_a_file_that_was_truncated_between_two_runs_is_read_from_its_start(log, file, content):
    await ship(log, file)
    file.write_bytes(content)
    await ship(log, file)
    assert await values(log) == [b"one", b"two", *content.splitlines()]


async def test_a_followed_file_may_be_truncated_and_rotated(file):
    batches = ship_log.batches(file, None, True)
    async with asyncio.timeout(10 * UNIT_S):
        assert (await anext(batches))[0] == [b"one", b"two"]
        file.write_bytes(b"a\n")
        assert (await anext(batches))[0] == [b"a"]
        add(file, b"last\n")
        file.rename(file.with_suffix(".1"))
        file.write_bytes(b"first\n")
        assert [(await anext(batches))[0] for _ in range(2)] == [[b"last"], [b"first"]]
    await batches.aclose()


async def test_lines_that_span_reads_and_transactions_stay_whole(log, file, monkeypatch):
    for name, value in {"READ_BYTES": 16, "LINES_MAX": 3, "CHECKED_BYTES": 5}.items():
        monkeypatch.setattr(ship_log, name, value)
    lines = [b"", b"", b"", b"", b"a", b"fifteen bytes..", b"seven..", b"eleven bytes"]
    file.write_bytes(b"\n".join([*lines, b"unfini"]))
    assert await ship(log, file) == len(lines)
    add(file, b"shed\n" + b"x" * 16 + b"\n")
    with pytest.raises(ship_log.CannotContinue):
        await ship(log, file)
    assert await values(log) == [*lines, b"unfinished"]


async def test_a_lost_position_is_an_error_until_its_topic_is_deleted(log, file):
    await ship(log, file)
    add(file, b"three\n")
    await ship(log, file)
    await log.redact("logs.place", 0, 1)
    with pytest.raises(ship_log.CannotContinue):
        await ship(log, file)
    await log.delete_topic("logs.place")
    assert await ship(log, file) == 3


async def test_a_second_process_does_not_send_the_same_lines(log, file):
    await log.create_topic("logs")
    await log.create_topic("logs.place", cleanup="compact")
    outcomes = await asyncio.gather(ship(log, file), ship(log, file), return_exceptions=True)
    assert all(isinstance(each, int | GuardFailed) for each in outcomes)
    assert await values(log) == [b"one", b"two"]
