"""Supervisor: runs the nodes of a background cluster, and restarts those that exit.

    python -m quorumlog.command.dev.supervisor DIRECTORY

`quorumlog dev start` starts it, SIGTERM stops it and its nodes. If it is killed, the kernel kills its nodes.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from dataclasses import replace
from pathlib import Path

from quorumlog.command.dev.cluster import DevState, read_state, take_lock
from quorumlog.local.cluster import ProcessCluster, development_settings
from quorumlog.local.process import NodeProcess

_IN_USE = 3
_POLL_S = 0.2
_PAUSE_S = 1.0  # before the second restart of a node; it doubles each time
_PAUSE_S_MAX = 60.0
_LASTED_S = 60.0  # a node that ran this long restarts at once


class Supervisor:
    """Starts the nodes, restarts them with exponential backoff, and records their process ids."""

    def __init__(self, directory: Path, state: DevState) -> None:
        self._directory = directory
        self._state = replace(state, supervisor=os.getpid())
        addresses = [node.addresses for node in state.nodes]
        self._nodes = ProcessCluster(directory, addresses, settings=development_settings())
        self._ended: dict[str, float] = {}  # node id -> the time of its restart
        self._pauses: dict[str, float] = {}
        self._started: dict[str, float] = {}

    async def run(self, stopping: asyncio.Event) -> None:
        """Run the nodes until `stopping` is set."""
        async with self._nodes:
            now = time.monotonic()
            self._started = {node.node_id: now for node in self._nodes}
            self._save()
            while not stopping.is_set():
                for node in self._nodes:
                    self._check_node(node, time.monotonic())
                try:
                    async with asyncio.timeout(_POLL_S):
                        await stopping.wait()
                except TimeoutError:
                    continue
            _say("stopping")
        self._state = replace(self._state, supervisor=0)
        self._save()

    def _check_node(self, node: NodeProcess, now: float) -> None:
        if node.is_running:
            return
        if node.node_id not in self._ended:
            lasted = now - self._started[node.node_id] >= _LASTED_S
            pause_s = 0.0 if lasted else self._pauses.get(node.node_id, 0.0)
            self._pauses[node.node_id] = min(max(_PAUSE_S, 2 * pause_s), _PAUSE_S_MAX)
            self._ended[node.node_id] = now + pause_s
            _say(f"node {node.node_id} exited; see its log: {node.log}")
            self._save()
        if self._state.restarts and now >= self._ended[node.node_id]:
            del self._ended[node.node_id]
            node.start()
            self._started[node.node_id] = now
            _say(f"node {node.node_id} restarted")
            self._save()

    def _save(self) -> None:
        self._state = self._state.with_pids([node.pid if node.is_running else 0 for node in self._nodes])
        self._state.write(self._directory)


async def _run(directory: Path, state: DevState) -> None:
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopping.set)
    loop.add_signal_handler(signal.SIGHUP, lambda: None)
    await Supervisor(directory, state).run(stopping)


def main(directory: Path) -> int:
    """Run the supervisor; return its exit code."""
    lock = take_lock(directory)
    if lock is None:
        _say(f"another supervisor already runs the cluster in {directory}")
        return _IN_USE
    state = read_state(directory)
    if state is None:
        _say(f"no cluster in {directory}")
        return _IN_USE
    asyncio.run(_run(directory, state))
    os.close(lock)
    return 0


def _say(text: str) -> None:
    print(f"{time.strftime('%Y-%m-%d %H:%M:%S')} {text}", flush=True)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
