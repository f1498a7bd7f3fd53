"""An embedded log in a program that has used up its file descriptors."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import resource
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client.base import errors
from quorumlog.storage.disk import descriptor_reserve
from tests.support.waiting import UNIT_S

pytestmark = pytest.mark.slow

VALUE = bytes(40_000)  # each record starts a segment
SETTINGS = {"log.segment_bytes": "64KiB", "log.scrub_period": "1s"}


@contextlib.contextmanager
def no_descriptors() -> Iterator[None]:
    resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200))
    with contextlib.ExitStack() as held:
        with contextlib.suppress(OSError):
            while True:
                held.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        yield


def count(log: quorumlog.EmbeddedLog) -> int:
    with log.consumer("t", end="latest") as consumer:
        return sum(1 for _ in consumer)


def write(log: quorumlog.EmbeddedLog, records: int, timeout_ms: int = 20_000) -> None:
    with log.producer(delivery_timeout_ms=timeout_ms, compression_type=None) as producer:
        for _ in range(records):
            producer.send("t", VALUE)


def use_the_reserve(path: Path) -> None:
    with quorumlog.open(path, settings=SETTINGS) as log:
        log.create_topic("t")
        write(log, 1)
        assert count(log) == 1  # imports need descriptors, too
        with no_descriptors():
            write(log, 40)
            assert count(log) == 41


def run_without_a_reserve(path: Path) -> None:
    descriptor_reserve.SPARES = 0  # type: ignore[misc]  # as if other threads had taken every freed one
    with quorumlog.open(path, settings=SETTINGS) as log:
        log.create_topic("t")
        write(log, 3)
        with no_descriptors(), pytest.raises(errors.QuorumlogError, match="file descriptor"):
            write(log, 10, timeout_ms=int(1500 * UNIT_S))
        write(log, 3)
        written = count(log)
        assert not log.status().nodes[0].alarms
    with quorumlog.open(path) as log:
        assert count(log) == written >= 6


@pytest.mark.sample(2)
@pytest.mark.parametrize("program", [use_the_reserve, run_without_a_reserve])
def test_the_log_outlives_the_shortage(path: Path, program: Callable[[Path], None]) -> None:
    process = multiprocessing.get_context("spawn").Process(target=program, args=(path,))
    process.start()
    process.join(60 * UNIT_S)
    process.kill()
    assert process.exitcode == 0
