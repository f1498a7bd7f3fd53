"""Runs exactly-once workers in threads."""

from __future__ import annotations

import select
import subprocess
from contextlib import contextmanager

from tests.support.kafka.clients import TIMEOUT_S
from tests.support.kafka.wire import Wire


class Worker:
    """The worker's process, which waits after each step of a transaction."""

    def __init__(self, process):
        self.process, self._is_waiting = process, False

    def resume(self):
        if self._is_waiting:
            self.process.stdin.write(b"\n")
        self._is_waiting = False

    def run_until(self, *steps):
        for step in steps:
            while self._next_step() != step:
                pass

    def _next_step(self):
        self.resume()
        assert select.select([self.process.stdout], [], [], TIMEOUT_S)[0], "the worker is stalled"
        line, self._is_waiting = self.process.stdout.readline(), True
        assert line, "the worker has failed"
        return line.decode().strip()


@contextmanager
def working(*command):
    """The worker is killed at the end of the block."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            yield Worker(process)
            assert process.poll() is None, "the worker has failed"
        finally:
            process.kill()


def to_leader(cluster):
    return Wire(cluster.kafka_address(cluster.wait_leader()))
