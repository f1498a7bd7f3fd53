"""The restarts and alarms of a node's long-lived tasks."""

import asyncio

import pytest

from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base import supervisor
from tools.lint import problems, text_matches


@pytest.fixture
def alarms(monkeypatch):
    monkeypatch.setattr(supervisor, "RESTART_S", 0.01)
    monkeypatch.setattr(supervisor, "CALM_S", 0.05)
    return asyncio.Queue()


def keep(alarms, work):
    made = supervisor.Supervisor(lambda alarm, problem: alarms.put_nowait((alarm, bool(problem))))
    return made.keep(NodeDuty.CLEANER, work)


async def test_a_task_that_another_has_cancelled_is_restarted_and_reported(alarms):
    kept = keep(alarms, asyncio.Event().wait)
    first = kept.task
    first.cancel()
    assert [await alarms.get(), await alarms.get()] == [
        ("TASK_FAILED cleaner", each) for each in (True, False)
    ]
    assert kept.task is not first
    assert not kept.task.done()
    kept.cancel()


async def test_the_owner_can_end_a_task_that_waits_for_its_restart(alarms):
    async def fail():
        raise KeyError

    kept = keep(alarms, fail)
    first = kept.task
    await alarms.get()
    kept.cancel()
    assert await alarms.get() == ("TASK_FAILED cleaner", False)
    assert kept.task is first


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("asyncio.create_task(work)", 1),
        ("self._loop.create_task(work); ensure_future(work)", 2),
        ("service_pb2.FetchRequest.FromString(raw)", 1),
        ("facts.feature_level >= 3 or 0 < self._level.level < 4 or 0 < status.feature_level", 2),
        ("machine.has(Feature.KAFKA) or machine.has(Feature.DATED_CURSORS)", 1),
        ("async def f():\n async with asyncio.TaskGroup() as group:\n  group.create_task(work)", 0),
    ],
)
def test_the_lint_rules_find_code_that_bypasses_an_owner(source, count):
    assert len(list(problems("node/new.py", source))) == count


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("'locked' in str(error).lower() or error.message == 'gone'", 2),
        ("event.reason.startswith('offset ') or self.why_refused.startswith(OTHER)", 2),
        ("re.search('reset', error.details() or '')", 1),
        ("failure.reason in MOVED or failure.reason == Reason.BUSY", 0),
        ("'new-line' in str(error)  # by text: it only chooses a hint", 0),
    ],
)
def test_the_lint_rules_find_decisions_by_text(source, count):
    assert len(list(text_matches("node/new.py", source))) == count
