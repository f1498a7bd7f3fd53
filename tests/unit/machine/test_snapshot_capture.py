"""A state is cut on the loop in little time, and its bytes are made elsewhere while the machine goes on."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from quorumlog.node.machine.snapshot import SnapshotCapture
from tests.support.commands import (
    MachineOnLog,
    append,
    create,
    delete,
    machine_on_log,
    open_producer,
    together,
)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MachineOnLog]:
    with machine_on_log(tmp_path) as made:
        yield made


def produce(node: MachineOnLog, sequence: int, partitions: int) -> None:
    """One producer appends to many partitions."""
    appends = [append(1, partition=number, producer=(1, 0, sequence)) for number in range(partitions)]
    node.one(together(*appends))


def go_on(node: MachineOnLog) -> None:
    """Change everything that a state holds."""
    produce(node, 1, 3)
    node.one(open_producer(1))
    node.one(open_producer())
    node.one(delete(1))
    node.one(create("after"))


def test_a_cut_is_of_its_entry_whatever_is_applied_before_its_bytes_are_made(node: MachineOnLog) -> None:
    node.one(create("orders", 3))
    node.one(open_producer())
    produce(node, 0, 3)
    expected = node.machine.snapshot()
    node.machine.producers._by_id[1].frozen = None  # forget the copy made for that snapshot
    capture = node.machine.capture()
    go_on(node)
    assert node.machine.snapshot() != expected
    assert capture.to_bytes() == expected


@pytest.mark.slow
def test_threads_that_ask_together_get_the_same_bytes(node: MachineOnLog) -> None:
    node.one(create("orders", 300))
    node.one(open_producer())
    produce(node, 0, 300)
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as pool:
            for sequence in range(1, 30):
                produce(node, sequence, 300)
                capture = node.machine.capture()
                found = [each.result() for each in [pool.submit(capture.to_bytes) for _ in range(4)]]
                assert set(found) == {node.machine.snapshot()}
    finally:
        sys.setswitchinterval(interval)


def calls_of(action: Callable[[], Any]) -> int:
    """Count the calls of Python and C functions that an action makes."""
    counted = 0

    def count(_frame: object, event: str, _argument: object) -> None:
        nonlocal counted
        counted += event in ("call", "c_call")

    gc.disable()  # a collection would run the finalizers of earlier tests' objects
    sys.setprofile(count)
    try:
        action()
    finally:
        sys.setprofile(None)
        gc.enable()
    return counted


def cut_costs(directory: Path, partitions: int) -> int:
    with machine_on_log(directory) as node:
        node.one(create("orders", partitions))
        node.one(open_producer())
        produce(node, 0, partitions)
        return calls_of(lambda: node.machine.begin_segment(node.machine.applied_index + 1))


def test_cutting_makes_no_calls_for_partitions_or_streams(tmp_path: Path) -> None:
    assert cut_costs(tmp_path / "few", 3) == cut_costs(tmp_path / "many", 900)


def test_loading_a_state_changes_nothing_until_it_is_adopted(node: MachineOnLog, tmp_path: Path) -> None:
    node.one(create("orders", 3))
    node.one(open_producer())
    produce(node, 0, 3)
    before = node.machine.snapshot()
    with machine_on_log(tmp_path / "other") as other:
        other.no_op()  # ids of topics are of one cluster
        other.one(create("others"))
        state, base = other.machine.snapshot(), other.machine.applied_index + 1
    restore = node.machine.load(base, state)
    assert node.machine.snapshot() == before
    restore()
    assert node.machine.snapshot() == state
    assert isinstance(node.machine.capture(), SnapshotCapture)
