"""One run of chaos, or the measurement of failover. See the package."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from tests.explore.chaos.containers import Containers, built_image, engine_here
from tests.explore.chaos.failover import measure
from tests.explore.chaos.plan import CLIENTS
from tests.explore.chaos.processes import Processes
from tests.explore.chaos.run import Options, Report, Run
from tests.explore.chaos.target import Target
from tests.support.object_store import WEED

MINUTES = 2
MEMORY_BYTES = 256 << 20  # the smallest supported node, whose budgets run out first


def explore(options):
    seed = options.seed
    directory = Path("var") / "chaos" / f"{time.strftime('%Y%m%d-%H%M%S')}-{seed}"
    directory.mkdir(parents=True)
    tiers = bool(WEED) and not options.kills
    is_overload = bool(options.cases) and all("overload" in each for each in options.cases)
    memory_bytes = MEMORY_BYTES if is_overload else 0
    # A proxy would add its own time to a measured failover.
    proxied = not options.kills and (not options.cases or not set(CLIENTS).isdisjoint(options.cases))
    with _target(
        directory / "nodes", seed, options.on, tiers=tiers, memory_bytes=memory_bytes, proxied=proxied
    ) as target:
        again = f"make chaos MINUTES={options.minutes:g} SEED={seed} ON={target.name}"
        if options.partitions != 2:
            again += f" PARTITIONS={options.partitions}"
        if options.cases:
            again += f" ONLY={','.join(options.cases)}"
            target.kinds = options.chosen(target.kinds)
        more: dict[str, Any] = {}
        if options.kills:
            again = f"make chaos KILLS={options.kills} SEED={seed} ON={target.name}"
            report, more, slow = measure(target, Options(seed, 0), directory, options.kills)
            print(*slow, sep="\n", file=sys.stderr)
        else:
            _introduce(target, again)
            report = Run(
                target, Options(seed, options.minutes * 60, partitions=options.partitions), directory
            )()
    return _conclude(report, directory, {**more, "on": target.name}, again)


@contextmanager
def _target(
    directory: Path, seed: int, on: str | None, *, tiers: bool, memory_bytes: int, proxied: bool
) -> Iterator[Target]:
    """Containers if there is a container engine, otherwise local processes; `on` overrides that."""
    engine = None if on == "processes" else engine_here()
    if engine is None:
        if on == "compose":
            raise SystemExit("no Docker engine answers, or compose is not installed")
        # Tiering needs memory beyond the minimum.
        limit = 0 if tiers else memory_bytes
        with Processes(directory, seed, tiers=tiers, memory_bytes=limit, proxied=proxied) as processes:
            yield processes
        return
    with closing(engine), ExitStack() as built:
        tag = built.enter_context(built_image(engine))
        yield built.enter_context(Containers(directory, engine, tag, memory_bytes=memory_bytes))


def _introduce(target: Target, again: str) -> None:
    print(f"{again}      (these faults again)", file=sys.stderr)
    if target.memory_bytes:
        print(f"each node has {target.memory_bytes >> 20} MiB of memory", file=sys.stderr)
    for kind, reason in target.missing.items():
        print(f"without {kind}: {reason}", file=sys.stderr)


def _conclude(report: Report, directory: Path, more: dict[str, Any], again: str) -> dict[str, Any]:
    if report.good:
        shutil.rmtree(directory)
    else:
        print(report.verdict, *report.problems, sep="\n", file=sys.stderr)
        print(f"history: {report.where}\nagain: {again}", file=sys.stderr)
    return {**report.summary(), **more, "failures": int(not report.good)}
