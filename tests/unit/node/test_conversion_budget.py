"""The conversion budget: who waits for whom, when reads rest, and the lint rule that guards it."""

import asyncio
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest

from quorumlog.node.base.conversion_budget import BRIEF_WRITES, INLINE_US, SHORT_US, TINY_US, ConversionBudget
from quorumlog.node.base.yield_budget import TurnAllowance
from quorumlog.node.service.records.appender import work_us as group_us
from quorumlog.proto.pipeline import GROUP_REQUESTS_MAX
from tools.lint import unbudgeted_conversions

LONG_US = SHORT_US + 1


@pytest.fixture
def budget():
    with ThreadPoolExecutor(1) as executor:
        yield ConversionBudget(executor, lambda: 0)


async def test_one_conversion_of_each_kind_runs_and_tiny_ones_do_not_queue(budget):
    kinds = list(itertools.product((budget.reads, budget.writes), (LONG_US, SHORT_US)))
    tiny = [(budget.reads, TINY_US)] * 3
    running = []

    async def convert(queue, work_us):
        async with queue.permit(work_us):
            running.append((queue, work_us))
            await asyncio.Event().wait()

    tasks = [asyncio.create_task(convert(*kind)) for kind in kinds * 3 + tiny]
    await asyncio.sleep(0)
    assert running == kinds + tiny
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    for queue, work_us in kinds:  # cancelled holders and waiters have left nothing behind
        async with queue.permit(work_us):
            pass


async def test_many_tiny_conversions_take_several_turns_in_order(budget):
    done = []

    async def convert(number):
        async with budget.reads.permit(TINY_US):
            done.append(number)

    converting = asyncio.gather(*map(convert, range(100)))
    await asyncio.sleep(0)
    assert len(done) == 4
    await converting
    assert done == list(range(100))


@pytest.mark.parametrize(
    ("queue", "is_written", "rest_s"), [("reads", True, 0.3), ("reads", False, 0), ("writes", True, 0)]
)
async def test_only_reads_rest_and_only_while_the_log_is_written(queue, is_written, rest_s):
    budget = ConversionBudget(None, itertools.count(step=is_written).__next__)
    with patch("asyncio.sleep") as sleep, patch("asyncio.get_running_loop") as get_loop:
        get_loop().time.return_value = 0
        async with getattr(budget, queue).permit(LONG_US) as permit:
            for work_us in [500] * 100 + [50_000]:
                await permit.spend(work_us)
    assert sum(each.args[0] for each in sleep.call_args_list) == pytest.approx(rest_s, abs=0.005)


@pytest.mark.parametrize("earlier_us", [1, 100, 101, 1_600])
async def test_each_turn_has_the_whole_allowance(earlier_us):
    allowance = TurnAllowance(1_600)
    assert allowance.take(earlier_us)
    await asyncio.sleep(0)
    assert allowance.take(1_600)
    assert not allowance.take(101)


async def test_only_a_long_step_gets_a_thread(budget):
    async with budget.reads.permit(LONG_US) as permit:
        assert await permit.run(threading.get_ident, INLINE_US) == threading.get_ident()
        assert await permit.run(threading.get_ident, INLINE_US + 1) != threading.get_ident()


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("def read(): decode_batch(header, body)", 1),
        ("class A:\n async def read(self): await to_thread(batch.ParsedBatch, header, body)", 1),
        ("def _keys(): decode_batch(header, body)\ndef read(): _keys()", 1),
        ("def _keys(): decode_batch(header, body)\nasync def read(): await permit.run(_keys, 1)", 0),
        ("def read(batch: ParsedBatch): text.decode().split()", 0),
    ],
)
def test_the_lint_finds_a_conversion_without_a_permit(source, count):
    assert len(list(unbudgeted_conversions("node/new.py", source))) == count


async def test_the_groups_of_many_streams_need_fewer_turns_than_there_are_streams(budget):
    running, peaks = set(), []

    async def convert(number):
        async with budget.writes.permit(group_us([bytes(120)] * GROUP_REQUESTS_MAX)):
            running.add(number)
            await asyncio.sleep(0)
            peaks.append(len(running))
            running.remove(number)

    converting = asyncio.gather(*map(convert, range(600)))
    for _ in range(200):
        await asyncio.sleep(0)
    assert converting.done()
    assert max(peaks) == BRIEF_WRITES
