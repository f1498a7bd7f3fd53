"""What a node's process asks of the machine under it besides disk and network: clocks, randomness, threads.

`install` puts a stand-in for each in the place of the real thing. A stand-in asks which loop is running:
in a simulated one it is the simulation's, anywhere else the real thing, so that other tests of the same
process are not touched. A script that calls into a replica from outside of any loop gets `stage.cluster`'s
clock.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorumlog.client.connection import connection
from quorumlog.node.cleaner import rewrite_process
from quorumlog.node.peers import status
from quorumlog.node.service.group.queue import manager as queue_manager
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.invariants import enforce
from quorumlog.raft import consensus as consensus_module
from quorumlog.raft import engine as engine_module
from quorumlog.raft import event_loop, loop_guard
from quorumlog.raft.network import transport as transport_module
from quorumlog.storage.archive.request import Outcome, RewriteRequest
from quorumlog.storage.archive.rewrite import rewrite_all
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.disk.files import SYNC_CHECKS
from quorumlog.storage.format import keyring
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.log import Log
from tests.explore.simulation.events import Running, get_running
from tests.explore.simulation.loop import SimulatedLoop
from tests.explore.simulation.network import Acceptor, NodeLoop
from tests.explore.simulation.paths import CountedReplica
from tests.support.client_clocks import client_modules_with_clocks

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster


class Stage:
    """The clusters that are open; a script plays with the newest."""

    def __init__(self) -> None:
        self.clusters: list[Cluster] = []

    @property
    def cluster(self) -> Cluster | None:
        return self.clusters[-1] if self.clusters else None

    def clear(self) -> None:
        """End all of them: nothing of theirs is left waiting, and time is real again."""
        while self.clusters:
            self.clusters[-1].close()


stage = Stage()


class Randomness:
    """Stands for the module `random`; draws from the cluster's generator within a simulation."""

    def __getattr__(self, name: str) -> Any:
        loop = get_running()
        if isinstance(loop, NodeLoop):
            return getattr(loop.node.cluster.random, name)
        if stage.cluster is not None and (loop is None or isinstance(loop, SimulatedLoop)):
            return getattr(stage.cluster.random, name)
        return getattr(random, name)


def monotonic() -> float:
    """Stands for time.monotonic."""
    events = Running.events
    if events is not None:
        return events.now
    if stage.cluster is not None and not isinstance(get_running(), asyncio.BaseEventLoop):
        return stage.cluster.events.now
    return time.monotonic()


def time_ns() -> int:
    """Stands for time.time_ns: each node has its own wall clock, which may be wrong and may jump."""
    loop = get_running()
    if isinstance(loop, NodeLoop):
        return loop.node.wall_clock_ns()
    if isinstance(loop, SimulatedLoop):  # a client's
        return int(loop.wall_time() * 1e9)
    if loop is None and stage.cluster is not None:
        return int((stage.cluster.events.epoch_s + stage.cluster.events.now) * 1e9)
    return time.time_ns()


class Clocks:
    """Stands for the module `time`."""

    monotonic = staticmethod(monotonic)
    time_ns = staticmethod(time_ns)

    def __getattr__(self, name: str) -> Any:
        return getattr(time, name)


class Worker:
    """raft's worker thread in simulated time: one piece of work after the other.

    A piece takes effect at one moment of the time that it takes, and is answered at its end: so data may be
    on the disk long before that is known.
    """

    thread = None

    def __init__(self, name: str, guard: Callable[[Callable[[], None]], None]) -> None:
        loop = get_running()
        assert isinstance(loop, NodeLoop)
        self._loop = loop
        self._guard = guard
        self._free_at = 0.0
        self._jobs: deque[tuple[Any, ...]] = deque()  # not answered yet
        self._is_stopped = False

    def submit(self, work: Callable[[], None], done: Callable[[BaseException | None], None]) -> None:
        if self._is_stopped:
            return
        node, now = self._loop.node, self._loop.time()
        if node.hung_work is not None:
            node.hung_work.append(partial(self._loop.call_soon, self.submit, work, done))
            return
        start = max(self._free_at, now)
        self._free_at = end = start + node.cluster.draw(node.disk_delay or node.cluster.conditions.disk_delay)
        effect = end if node.cluster.random.random() < 0.5 else node.cluster.random.uniform(start, end)
        result: list[BaseException | None] = []
        self._jobs.append((work, done, result))
        self._loop.call_at(effect, self._work, work, result)
        self._loop.call_at(end, self._answer)

    def end(self) -> None:
        """There is no thread that would have to end."""

    def stop(self) -> None:
        """Finish the submitted work at once, and take no more."""
        self._is_stopped = True
        for work, _, result in self._jobs:
            self._work(work, result)
            self._loop.call_soon(self._answer)

    def _work(self, work: Callable[[], None], result: list[BaseException | None]) -> None:
        if result:
            return  # done already: a pause that ended let the answer pass
        try:
            with loop_guard.blocking_allowed():
                work()
        except Exception as error:  # noqa: BLE001 (whatever it is, the loop must hear of it)
            result.append(error)
        else:
            result.append(None)

    def _answer(self) -> None:
        if self._jobs:
            work, done, result = self._jobs.popleft()
            self._work(work, result)
            self._guard(partial(done, result[0]))


BATCHES_AT_ONCE: Final = 10


async def run_rewrites(log: Log, orders: Sequence[RewriteRequest], bytes_per_s: int) -> list[Outcome]:
    """What a process of its own does, piece by piece in simulated time."""
    loop = get_running()
    assert isinstance(loop, NodeLoop)
    archive, cluster = log.archive, loop.node.cluster
    in_process = loop_guard.blocking_allowed()
    in_process(archive.prepare)()
    segments = SegmentDirectory(archive.directory.files, archive.directory.path.parent / "log")
    file_bytes = cluster.random.choice((500, 5_000, 1 << 20))
    outcomes: list[Outcome] = []
    steps = rewrite_all(orders, OpenFiles(segments, archive.directory), "process", file_bytes)
    try:
        for number, step in enumerate(iter(in_process(partial(next, steps, None)), None)):
            if not isinstance(step, int):
                outcomes.append(step)
            elif number % BATCHES_AT_ONCE == 0:
                await asyncio.sleep(cluster.draw(cluster.conditions.disk_delay))
    except (Exception, asyncio.CancelledError):  # but not the death of the node
        in_process(archive.remove_unfinished)("process")
        raise
    archive.adopt_all(orders, outcomes)
    in_process(archive.remove_unfinished)("process")
    in_process(archive.directory.sync)()
    return outcomes


_RealCondense = rewrite_process.run_rewrites


def _run_rewrites(log: Log, orders: Sequence[RewriteRequest], bytes_per_s: int) -> Awaitable[list[Outcome]]:
    is_simulated = isinstance(get_running(), NodeLoop)
    return (run_rewrites if is_simulated else _RealCondense)(log, orders, bytes_per_s)


_RealWorker = consensus_module.ThreadWorker
_RealAcceptor = transport_module.Acceptor


def _acceptor(make: Callable[[], Any], tls: Any) -> Any:
    return Acceptor(make, tls) if isinstance(get_running(), NodeLoop) else _RealAcceptor(make, tls)


def _worker(name: str, guard: Callable[[Callable[[], None]], None]) -> Any:
    return Worker(name, guard) if isinstance(get_running(), NodeLoop) else _RealWorker(name, guard)


def _check_sync() -> None:
    """Fail the run for an fsync on a node's loop, even if the node catches the assertion."""
    if isinstance(loop := get_running(), NodeLoop):
        try:
            loop_guard.check()
        except AssertionError as error:
            loop.node.cluster.fail_with(loop.node, error)


def install() -> None:
    """Put the stand-ins in place, and check invariants after every change."""
    clocks, randomness = Clocks(), Randomness()
    for module in (consensus_module, event_loop, status, *client_modules_with_clocks()):
        module.time = clocks  # type: ignore[attr-defined]
    consensus_module.ThreadWorker = _worker  # type: ignore[assignment, misc]
    consensus_module.Replica = CountedReplica
    transport_module.Acceptor = _acceptor  # type: ignore[assignment, misc]
    rewrite_process.run_rewrites = _run_rewrites  # type: ignore[assignment]
    keyring.urandom = lambda size: randomness.randbytes(size)  # type: ignore[attr-defined]
    transport_module.random = randomness  # type: ignore[assignment]
    engine_module.install_time(monotonic, randomness)
    connection.Random = lambda: randomness  # type: ignore[assignment]
    queue_manager.random = randomness  # type: ignore[assignment]
    vars(Deadline)["after"].__func__.__defaults__ = (monotonic,)
    Deadline.__init__.__defaults__ = (monotonic,)
    enforce()
    loop_guard.enforce()
    if _check_sync not in SYNC_CHECKS:
        SYNC_CHECKS.insert(0, _check_sync)


__all__ = ["Worker", "install", "stage"]
