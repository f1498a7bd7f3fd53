"""A live dashboard in the terminal: the leader, and the write rate of each topic.

    python dashboard.py              until Ctrl-C
    python dashboard.py --updates 3  stop after three updates

Any node can respond. If one is down, the client fails over to the next.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from quorumlog.client import AsyncClient, ClusterStatus, QuorumlogError, Topic

BARS = " ▁▂▃▄▅▆▇█"
KEPT = 40  # rates per topic on the screen


@dataclass
class Rates:
    """The write rates of one topic, oldest first."""

    records: int
    seen_s: float
    kept: deque[float] = field(default_factory=lambda: deque(maxlen=KEPT))

    def add(self, records: int, now_s: float) -> None:
        """Add a rate, from the number of records written so far."""
        self.kept.append((records - self.records) / max(now_s - self.seen_s, 1e-9))
        self.records, self.seen_s = records, now_s


def bars(values: Sequence[float]) -> str:
    """Draw values as bars, the largest as a full block."""
    top = max(values, default=0.0)
    return "".join(BARS[round(value / top * (len(BARS) - 1))] if top else BARS[0] for value in values)


class Dashboard:
    """The rates of all topics, and their layout."""

    def __init__(self) -> None:
        self._rates: dict[str, Rates] = {}

    def picture(self, status: ClusterStatus | None, topics: Sequence[Topic], now_s: float) -> Group:
        """Draw the cluster; `status` is None if no node is reachable."""
        table = Table("TOPIC", "PARTITIONS", "RECORDS", "PER SECOND", "", box=None, pad_edge=False)
        for topic in topics:
            written = sum(partition.high_watermark for partition in topic.partitions)
            rates = self._rates.setdefault(topic.name, Rates(written, now_s))
            rates.add(written, now_s)
            rate = rates.kept[-1] if rates.kept else 0.0
            counts = (str(len(topic.partitions)), f"{topic.records:,}", f"{rate:,.0f}")
            table.add_row(topic.name, *counts, bars(rates.kept))
        return Group(self._headline(status), Text(), table)

    @staticmethod
    def _headline(status: ClusterStatus | None) -> Text:
        if status is None:
            return Text("no node is reachable", style="bold red")
        up = sum(node.reachable for node in status.nodes)
        leader = f"leader {status.leader_id}" if status.leader_id else "no leader"
        return Text(
            f"{status.cluster}: {leader}, term {status.term}, {up} of {len(status.nodes)} nodes reachable"
        )


async def watch(updates: int | None, interval_s: float, console: Console) -> None:
    """Update the screen `updates` times; None: forever."""
    dashboard, topics = Dashboard(), list[Topic]()
    servers = os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")
    async with AsyncClient(servers, request_timeout_ms=1_000, attempt_timeout_ms=500) as client:
        with screen(console) as live:
            while updates is None or updates > 0:
                status = None
                with suppress(QuorumlogError):  # perhaps an election: the next update may succeed
                    status, topics = await client.status(timeout_ms=300), await client.list_topics()
                live.update(dashboard.picture(status, topics, time.monotonic()), refresh=True)
                updates = None if updates is None else updates - 1
                if updates != 0:
                    await asyncio.sleep(interval_s)


@contextmanager
def screen(console: Console) -> Iterator[Live]:
    """Use the whole terminal; print plain text elsewhere."""
    with Live(console=console, screen=console.is_terminal, auto_refresh=False) as live:
        yield live


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the program; return the exit code."""
    parser = argparse.ArgumentParser(description="A live dashboard of a cluster.")
    parser.add_argument("--updates", type=int, help="stop after this many updates (default: never)")
    parser.add_argument("--interval", type=float, default=1.0, metavar="SECONDS")
    options = parser.parse_args(arguments)
    try:
        asyncio.run(watch(options.updates, options.interval, Console()))
    except QuorumlogError as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
