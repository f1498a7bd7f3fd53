"""A closed client leaves no gRPC operation behind, whose event would make the next loop print a traceback."""

import subprocess
import sys

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import UNIT_S

# It delays gRPC's threads as a busy machine would, and closes every other client in the middle of its calls.
PROGRAM = """
import asyncio, contextlib, glob, os, pathlib, sys
from quorumlog.client import AsyncClient

async def use(timeout_s):
    async with AsyncClient(sys.argv[1], fast_wire=False) as client:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await client.connect()
                await asyncio.gather(*(client.consumer("one").getone() for _ in range(4)))
        for thread in map(pathlib.Path, glob.glob("/proc/self/task/*")):  # only Linux has them
            with contextlib.suppress(OSError):
                if "event_engine" in (thread / "comm").read_text():
                    os.setpriority(os.PRIO_PROCESS, int(thread.name), 12)

for number in range(200):
    asyncio.run(use(number % 30 / 1000 if number % 2 else None))
"""


@pytest.mark.slow
def test_one_event_loop_after_the_other_prints_nothing(tmp_path):
    with LocalCluster(tmp_path, 1) as cluster, cluster.client() as client:
        client.create_topic("one")
        client.append("one", b"value")
        command = [sys.executable, "-c", PROGRAM, cluster.servers]
        ended = subprocess.run(command, capture_output=True, text=True, timeout=240 * UNIT_S)
    assert (ended.returncode, ended.stderr) == (0, "")
