"""An embedded log after its program was killed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import quorumlog
from tests.support.waiting import UNIT_S

pytestmark = pytest.mark.slow

# The child lives until the test closes its standard input.
PROGRAM = """
import os, sys, quorumlog
log = quorumlog.open(sys.argv[1])
log.create_topic("t")
log.producer().send("t", b"x")
consumer = log.consumer("t", group="g")
consumer.getone()
queue = log.queue("t", group="q")
next(iter(queue))
started, starting = os.pipe()
if os.fork() == 0:
    os.write(starting, b".")
    os.read(0, 1)
    os._exit(0)
os.read(started, 1)
os.kill(os.getpid(), 9)
"""


def test_neither_a_forked_child_nor_a_dead_member_holds_the_log(path: Path) -> None:
    with subprocess.Popen([sys.executable, "-c", PROGRAM, str(path)], stdin=subprocess.PIPE) as program:
        assert program.wait(60 * UNIT_S) == -9
        with quorumlog.open(path) as log:
            assert [len(log.describe_group(name).members) for name in ("g", "q")] == [0, 0]
            with log.consumer("t", group="g") as consumer:
                assert consumer.getone().value == b"x"
            with log.queue("t", group="q") as queue:
                assert next(iter(queue)).value == b"x"
