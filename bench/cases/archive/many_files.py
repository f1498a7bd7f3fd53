"""A node with very many archive files or segments: how long it takes to start, and what its cleaner costs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Final
from unittest.mock import patch

import quorumlog
from bench import machine
from bench.cases.archive.filling import batch_of, write
from bench.cases.opening import Opening
from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Once, Run, Sides
from bench.sides import Ours
from quorumlog.client import AsyncClient
from quorumlog.embedded import AsyncEmbeddedLog
from quorumlog.node.cleaner import rewrite_process
from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.cleaner.facts import TopicFacts
from quorumlog.node.cleaner.plan import Layout, Piece, Rewrite
from quorumlog.node.cleaner.rewriter import Rewriter
from quorumlog.node.service.group.queue.deletions import Deletions
from quorumlog.storage.archive.request import Outcome, RewriteRequest
from quorumlog.storage.archive.rewrite import rewrite_all
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.disk.platform import Linux
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.log import Log

_STARTED: Final = (1, 100, 10_000)  # files
_FILES: Final = 16_000
_SEGMENTS: Final = 2_000
_AT_ONCE: Final = 500  # batches in one request
_WATCHED_S: Final = 15.0
_MINUTE_S: Final = 60.0
_LOOK_AGAIN_S: Final = 0.01
_SEGMENT_ENTRIES: Final = 2
# The older segments are looked at, though they are small.
_SETTINGS: Final = {"log.segment_entries": str(_SEGMENT_ENTRIES), "log.replay_bytes": "64KiB"}


async def starts(run: Run) -> Sequence[Result]:
    """Measure the start of nodes with a few and with very many archive files, in turns."""
    async with AsyncExitStack() as stack:
        works: dict[str, Once] = {}
        for count in _STARTED:
            ours, topic = await stack.enter_async_context(_with_files(run, count))
            opening = Opening(ours, ours.nodes["n1"], topic)
            works[str(count)] = partial(opening.measure, partial(ours.stop, "n1"))
        series = await run.in_turn(works)
        most = str(_STARTED[-1])
        series = {ours.name: series.pop(most), **{f"{name} files": each for name, each in series.items()}}
        what = (
            f"one node with {_STARTED[-1]:,} archive files of one record each; from the start of the process "
            "to its first answered read of the oldest record; peers: the same with fewer files"
        )
        return [run.result("restart-many-files", "ms", "lower", series, Sides(ours), what)]


async def cleaned(run: Run) -> Sequence[Result]:
    """Measure the event loops of nodes that have nothing to clean, in many files or in a few."""
    async with AsyncExitStack() as stack:
        few, _ = await stack.enter_async_context(_with_files(run, 1))
        files, _ = await stack.enter_async_context(_with_files(run, _FILES))
        segments = await stack.enter_async_context(_with_segments(run, _SEGMENTS))
        pids = {name: each.pids[0] for name, each in (("few", few), ("files", files), ("segments", segments))}
        series = await _watched(run, pids)
        what = (
            "CPU time of the event loop in a minute, of one node without requests; peer: one with few files"
        )
        return [
            run.result(
                f"planner-{name}",
                "ms",
                "lower",
                {few.name: series[name], "few": series["few"]},
                Sides(few),
                f"{described}; {what}",
            )
            for name, described in (
                ("files", f"{_FILES:,} archive files"),
                ("segments", f"{_SEGMENTS:,} segments"),
            )
        ]


async def _watched(run: Run, pids: Mapping[str, int]) -> dict[str, Series]:
    """Watch all nodes at the same time: only their own CPU time counts."""
    series = {name: Series() for name in pids}
    for repeat in range(run.repeats + 1):
        before = {name: (machine.loop_cpu_s(pid), machine.cpu_s(pid)) for name, pid in pids.items()}
        await asyncio.sleep(_WATCHED_S)
        for name, pid in pids.items():
            loop_s, all_s = machine.loop_cpu_s(pid) - before[name][0], machine.cpu_s(pid) - before[name][1]
            in_a_minute = _MINUTE_S / _WATCHED_S * 1000
            if repeat:
                series[name].add(
                    Sample(loop_s * in_a_minute, figures={"all_threads_ms": all_s * in_a_minute})
                )
    return series


@asynccontextmanager
async def _with_files(run: Run, count: int) -> AsyncIterator[tuple[Ours, str]]:
    """Start a node whose archive has so many files; yield it with the name of their topic."""
    async with run.ours(1, _SETTINGS) as ours:
        topic = await ours.target()
        async with _embedded(ours) as log:
            for first in range(0, count, _AT_ONCE):
                numbers = range(first, min(first + _AT_ONCE, count))
                await write(log, [batch_of(topic, [b"%d" % number], b"") for number in numbers])
            await _end_segment(log)
            with patch.object(rewrite_process, "run_rewrites", _in_small_files):
                assert log._node is not None
                raft_group = log._node._parts.raft_group
                found = raft_group.machine.topics.named(topic)
                assert found is not None
                next_base = await _sealed(raft_group.log)
                layout = Layout([Piece((), [0], takes_log=True)], next_base, redacted_through=0)
                move = Rewrite(TopicFacts(found.topic_id, topic, [0], [count]), layout)
                await Rewriter(raft_group, 1, CleanerStats(), Deletions(raft_group)).rewrite([move])
        yield ours, topic


@asynccontextmanager
async def _with_segments(run: Run, count: int) -> AsyncIterator[Ours]:
    """Start a node whose log has so many segments."""
    async with run.ours(1, _SETTINGS) as ours:
        topic = await ours.target()
        async with _embedded(ours) as log:
            for number in range(_SEGMENT_ENTRIES * count):
                await write(log, [batch_of(topic, [b"%d" % number], b"")])
        yield ours


@asynccontextmanager
async def _embedded(ours: Ours) -> AsyncIterator[AsyncEmbeddedLog]:
    """Stop a node, and open its log within this program. Nothing is synced: that would take minutes."""
    await ours.stop("n1")
    settings = {**_SETTINGS, "log.clean_mb_per_s": "0"}
    with patch.multiple(Linux, fsync=_ignore, fdatasync=_ignore):
        async with quorumlog.open_async(ours.nodes["n1"].data, settings=settings) as log:
            yield log
    ours.start("n1")
    await ours.settled()


def _ignore(_platform: Linux, _descriptor: int) -> None:
    pass


async def _end_segment(client: AsyncClient) -> None:
    await client.create_topic("filler")
    for _ in range(_SEGMENT_ENTRIES):
        await write(client, [batch_of("filler", [b"k"], b"")])


async def _sealed(log: Log) -> int:
    """Return the base of the newest segment when those before are sealed."""
    while not log.has_offset_index(log.bases[-2]):  # noqa: ASYNC110 - no event says it
        await asyncio.sleep(_LOOK_AGAIN_S)
    return log.bases[-1]


async def _in_small_files(log: Log, orders: Sequence[RewriteRequest], _bytes_per_s: int) -> list[Outcome]:
    """Condense in this process, with a file for each batch."""
    archive, group = log.archive, log.archive.directory.path.parent
    archive.prepare()
    segments = SegmentDirectory(archive.directory.files, group / "log")
    steps = rewrite_all(orders, OpenFiles(segments, archive.directory), "bench", file_bytes=1)
    outcomes = await asyncio.to_thread(lambda: [each for each in steps if not isinstance(each, int)])
    archive.adopt_all(orders, outcomes)
    archive.directory.sync()
    return outcomes
