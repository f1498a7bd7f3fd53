"""What Python prints when nothing catches an error: the caller's line, one sentence, a hint.

To renew the snapshot see tests/support/snapshots.py.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from quorumlog.client import Client
from quorumlog.client.base.loop_thread import LoopThread
from tests.support.client.clusters import RealCluster, addresses
from tests.support.snapshots import check_snapshot
from tests.support.waiting import UNIT_S

ROOT = Path(__file__).parents[3]

# Each is a program of its own. SERVERS: three nodes with the topic orders.
MISTAKES = """
with Client(SERVERS) as client, client.producer() as producer:
    producer.send("oders", b"espresso")
---
for record in Client(SERVERS).consumer("oders"):
    print(record)
---
async def main():
    async with AsyncClient(SERVERS) as client:
        async for record in client.consumer("oders"): print(record)

asyncio.run(main())
---
Client("127.0.0.1:1", connect_timeout_ms=2_000).connect()
---
Client(9650)
---
Client(SERVERS).producer().send("orders", "espresso")
---
Client(SERVERS).producer().send("orders", b"espresso", partition="1")
---
Client(SERVERS).create_topic("payments", replication_factor=3)
---
Client(SERVERS).consumer("orders", max_poll_interval_ms=5)
---
Client(SERVERS).consumer("orders").unsubscribe()
---
Client(SERVERS).consumer("orders").position("orders")
---
def parse(value):
    return int(value)

for record in Client(SERVERS).consumer("orders", value_deserializer=parse):
    print(record)
---
try:
    int("espresso")
except ValueError:
    Client(SERVERS).producer().send("failures", b"espresso")
---
log = quorumlog.open("orders.log")
quorumlog.open("orders.log")
"""
HEAD = "import asyncio, os, quorumlog\nfrom quorumlog.client import *\nSERVERS = os.environ['SERVERS']\n\n"


@pytest.mark.long
def test_the_traceback_of_a_mistake_is_short(distant: RealCluster, tmp_path: Path) -> None:
    LoopThread.shared().run(distant.node.create("orders"))
    with Client(addresses(distant)) as client, client.producer() as producer:
        producer.send("orders", b"espresso")
    programs = MISTAKES.strip().split("\n---\n")
    running = [start(program, tmp_path / str(number), distant) for number, program in enumerate(programs)]
    printed = [normal(process.communicate(timeout=60 * UNIT_S)[1]) for process in running]
    assert all(process.returncode == 1 for process in running)
    text = "\n\n---\n".join(f"{program}\n\n{said}" for program, said in zip(programs, printed, strict=True))
    assert "quorumlog/" not in text, "a line of the client's own is shown"
    check_snapshot("tracebacks", text, Path(__file__).with_name("snapshots"))


def start(program: str, directory: Path, cluster: RealCluster) -> subprocess.Popen[str]:
    directory.mkdir()
    (directory / "shop.py").write_text(HEAD + program)
    environment = {**os.environ, "SERVERS": ",".join(addresses(cluster)), "PYTHONDEVMODE": ""}
    command = [sys.executable, "shop.py"]
    return subprocess.Popen(command, stderr=subprocess.PIPE, text=True, cwd=directory, env=environment)


def normal(printed: str) -> str:
    """Return it without what differs by machine and version: paths, markers, the lines of asyncio.run()."""
    library = re.escape(sysconfig.get_path("stdlib"))
    printed = re.sub(rf'  File "{library}[^\n]*\n(    [^\n]*\n)*', "", printed)
    printed = re.sub(r"\n *[~^]+(?=\n)", "", printed)
    printed = re.sub(r'File "/[^"\n]*/shop.py"', 'File "shop.py"', printed)
    return printed.replace(f"{ROOT}/", "quorumlog/").strip()
