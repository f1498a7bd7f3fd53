"""Run: all that a case needs: a directory, clusters, alternating repeats, the limits of the machine."""

from __future__ import annotations

import itertools
import shutil
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

from bench import machine
from bench.limits import Limits, fdatasync_ms
from bench.measure import Sample, Series, with_client_cores
from bench.peers.etcd import EtcdCluster
from bench.peers.nats import NatsCluster
from bench.peers.primaries import PostgresCluster, ValkeyCluster
from bench.peers.processes import Missing
from bench.result import Better, Limit, Result
from bench.sides import USUAL, Ours, Settings, Side, our_side

# A name of PEERS= -> the names of its sides -> a function of the directory and the number of nodes.
PEERS: dict[str, dict[str, Callable[[Path, int], Any]]] = {
    "etcd": {"etcd": EtcdCluster},
    "nats": {"nats": partial(NatsCluster, sync=True), "nats-memory": NatsCluster},
    "postgres": {"postgres": PostgresCluster},
    "valkey": {ValkeyCluster.name: ValkeyCluster},
}

Once: TypeAlias = Callable[[], Awaitable[Sample]]
AllSeries: TypeAlias = dict[str, Series]
_numbers = itertools.count(1)


@dataclass(frozen=True)
class Sides:
    """The clusters that do the same work, ours first."""

    ours: Ours
    peers: Sequence[Side] = ()
    absent: Sequence[str] = ()  # why some peers are missing

    def __iter__(self) -> Iterator[Side]:
        return iter((self.ours, *self.peers))


@dataclass(frozen=True)
class Run:
    """One run of `make bench`."""

    directory: Path
    limits: Limits
    repeats: int
    peers: Sequence[str] = tuple(PEERS)
    log_bytes: int = 512 << 20  # of a long log, in cases that leave it to the caller
    clients: int = 600  # of the fleet
    began_s: float = field(default_factory=time.monotonic)
    # The time of a sync before each repeat of this case: shared disks are ten times slower at times.
    syncs_ms: list[float] = field(default_factory=list)

    def say(self, text: str) -> None:
        """Print progress to stderr."""
        print(f"{time.monotonic() - self.began_s:6.0f} s  {text}", file=sys.stderr, flush=True)

    @asynccontextmanager
    async def ours(self, count: int = 3, settings: Settings = USUAL) -> AsyncIterator[Ours]:
        """Start our cluster in a new directory; remove both at the end."""
        with self.new_directory() as directory:
            async with our_side(directory, count, settings) as ours:
                yield ours

    @asynccontextmanager
    async def sides(self, *wanted: str, count: int = 3, settings: Settings = USUAL) -> AsyncIterator[Sides]:
        """Start our cluster and the available peers, each with `count` nodes."""
        peers: list[Side] = []
        absent: list[str] = []
        async with AsyncExitStack() as stack:
            ours = await stack.enter_async_context(self.ours(count, settings))
            for name in wanted:
                if name not in self.peers:
                    absent.append(f"{name} left out")
                    continue
                for side, make in PEERS[name].items():
                    directory = self._new_directory()
                    stack.callback(shutil.rmtree, directory, ignore_errors=True)
                    try:
                        peers.append(await stack.enter_async_context(make(directory, count)))
                    except Missing as missing:
                        absent.append(f"{side} left out: {missing}")
            yield Sides(ours, peers, absent)

    async def alternate(self, sides: Iterable[Side], once: Callable[[Side], Awaitable[Sample]]) -> AllSeries:
        """Let the sides do the same work in turn; return their series by name."""
        return await self.in_turn({side.name: partial(once, side) for side in sides})

    async def repeat(self, once: Once) -> Series:
        """Repeat the work of one side."""
        return (await self.in_turn({"": once}))[""]

    async def in_turn(self, works: Mapping[str, Once], *, warms_up: bool = True) -> AllSeries:
        """Run each work once to warm up, then all repeats in turn."""
        series = {name: Series() for name in works}
        for repeat in range(not warms_up, self.repeats + 1):
            self.syncs_ms.append(fdatasync_ms(self.directory))
            for name, once in works.items():
                sample = await with_client_cores(once())
                if repeat:
                    series[name].add(sample)
        return series

    def result(
        self,
        case: str,
        unit: str,
        better: Better,
        series: AllSeries,
        sides: Sides,
        conditions: str,
        *,
        limit: Limit | None = None,
        figures: dict[str, Any] | None = None,
    ) -> Result:
        """Combine the series of the sides."""
        peers = {name: each for name, each in series.items() if name != sides.ours.name}
        ours = series[sides.ours.name]
        figures = {"fdatasync_ms": self.sync_ms, **(figures or {})}
        about = [conditions, sides.ours.conditions, f"{len(ours.values)} repeats", machine.described()]
        about += [each.conditions for each in sides.peers if each.name in series] + list(sides.absent)
        return Result(case, unit, better, ours, "; ".join(about), peers, limit, figures)

    @property
    def sync_ms(self) -> float:
        """The median time of fdatasync during this case."""
        return statistics.median(self.syncs_ms or [self.limits.fdatasync_ms])

    def awaited_limit(self) -> Limit:
        """The shortest time of an acknowledged write during this case, in ms."""
        return self.limits.awaited(self.sync_ms)

    def changeover_limit(self) -> Limit:
        """The shortest pause of writes when the leader changes, in ms."""
        return self.limits.changeover(self.sync_ms)

    @contextmanager
    def new_directory(self) -> Iterator[Path]:
        """Yield the path of a directory that is not there yet; remove it at the end."""
        directory = self._new_directory()
        try:
            yield directory
        finally:
            shutil.rmtree(directory, ignore_errors=True)

    def has_room(self, size: int) -> bool:
        """Has the disk room for three times so many bytes? Say so if not."""
        free = machine.free_bytes(self.directory)
        if free < 3 * size:
            self.say(f"  left out: {3 * size >> 30} GiB have to be free, {free >> 30} are")
        return free >= 3 * size

    def _new_directory(self) -> Path:
        return self.directory / f"c{next(_numbers)}"
